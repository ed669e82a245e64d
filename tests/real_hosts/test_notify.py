"""The manual's recipe for mail, in the sandbox of the installed unit."""

import email
import email.policy
import re

from tests.real_hosts.helpers import typed
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until

_MAIL_SERVER = r"""
import base64, socket, ssl
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("/root/mail.pem", "/root/mail.key")
with tls.wrap_socket(socket.create_server(("127.0.0.1", 465)), server_side=True).accept()[0].makefile("rwb", 0) as peer:
    def say(line):
        peer.write(line + b"\r\n")
        return peer.readline()
    say(b"220 mail")
    say(b"250-mail\r\n250 AUTH PLAIN")
    assert base64.b64decode(say(b"334 ")).endswith(b"you@example.org\0PASSWORD")
    for answer in (b"235 ok", b"250 ok", b"250 ok"):
        say(answer)
    with open("/root/mail", "wb") as file:
        file.write(say(b"354 go on") + b"".join(iter(peer.readline, b".\r\n")))
    say(b"250 ok")
"""


def test_the_recipe_for_mail(lab):
    manual = (CHECKOUT / "docs/setups/alerts.md").read_text().partition("**For mail**")[2]
    script, commands = re.findall(r"```sh\n(.*?)```", manual, re.S)[:2]
    host = lab.host("s1")
    host.write("/root/mail.py", _MAIL_SERVER)
    host.sh(
        "echo 127.0.0.1 mail.example.org >>/etc/hosts; cd /root; openssl req -x509 -nodes -newkey ed25519"
        " -subj /CN=mail.example.org -keyout mail.key -out mail.pem; cat mail.pem >>/etc/ssl/certs/ca-certificates.crt;"
        " systemd-run python3 /root/mail.py"
    )
    typed(host, "volstore setup server")
    until(lambda: ":465" in host.sh("ss -ltn"), "the mail server")

    host.write("/usr/local/bin/volstore-mail", script)
    assert "The test of the program from the server s1 was delivered" in typed(host, commands)
    mail = email.message_from_string(host.sh("cat /root/mail"), policy=email.policy.default)
    assert mail["Subject"] == "volstore: test"
    assert mail.get_content().startswith("This is a test.")

    # The mail server takes only one mail.
    assert "volstore-mail exited with 7: curl: (7)" in typed(host, "volstore notify test 2>&1 || true")
    assert "Notifications = off" in typed(host, "volstore notify setup --program ''")
