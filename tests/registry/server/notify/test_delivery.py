"""Deliveries to a receiver on loopback and to programs, and the words for their failures."""

import pytest

from tests.registry.server.notify.receiver import SECRET, discord, program, receiving
from volstore.registry.server.notify import delivery
from volstore.registry.server.notify.messages import Message

MESSAGE = Message("volstore: test", '<!channel> @all lvm@vg "$(touch x)" ü')


async def test_a_webhook_gets_plain_text_and_text_for_chat_services():
    async with receiving() as receiver:
        assert await delivery.post(receiver.url, MESSAGE) == ""
    text = 'volstore: test\n&lt;!channel&gt; @\u200ball lvm@vg "$(touch x)" ü'
    content = 'volstore: test\n```\n<!channel> @\u200ball lvm@vg "$(touch x)" ü\n```'
    assert receiver.messages == [{"title": MESSAGE.title, "message": MESSAGE.text, "text": text, "content": content}]


@pytest.mark.parametrize("name", ["db", "語" * 40, "```[x](https://evil.invalid)", "x" * 3000])
async def test_discord_gets_whole_lines_within_its_limit_and_no_markup(name):
    line = f"- volume {name} is full. Run `volstore volume expand -- {name}`"
    async with receiving(discord) as receiver:
        assert await delivery.post(receiver.url, Message("volstore: my_db_1", "\n".join([line] * 50))) == ""
    title, opening, *lines, cut, closing = (content := receiver.messages[0]["content"]).split("\n")
    assert (title, opening, cut, closing, content.count("```")) == (r"volstore: my\_db\_1", "```", "…", "```", 2)
    assert {one.replace("\u200b", "") for one in lines} == ({line} if len(line) < 2000 else set())


async def test_only_gotify_gets_a_priority_at_which_its_app_rings():
    async with receiving() as receiver:
        for path in ("/gotify/message?token=x", "/1/messages.json?token=x"):
            assert await delivery.post(receiver.url + path, MESSAGE) == ""
    assert [message.get("priority") for message in receiver.messages] == [5, None]


async def test_only_telegram_is_told_that_the_text_is_escaped():
    async with receiving() as receiver:
        for path in ("/botX/sendMessage?chat_id=1", "/services/x"):
            assert await delivery.post(receiver.url + path, MESSAGE._replace(text="a && <b>")) == ""
    assert [message.get("parse_mode") for message in receiver.messages] == ["HTML", None]
    assert receiver.messages[0]["text"].endswith("a &amp;&amp; &lt;b&gt;")


async def test_no_failure_shows_the_url(monkeypatch):
    async with receiving() as receiver:
        receiver.status = 404
        assert await delivery.post(receiver.url, MESSAGE) == "the receiver answered 404"
        receiver.status = 302
        assert (await delivery.post(receiver.url, MESSAGE)).endswith("302, which is a redirect: give the final URL")
        with monkeypatch.context() as patch:
            patch.setattr(delivery, "PATIENCE", 0.05)
            receiver.status = None
            assert await delivery.ping(receiver.url) == "the receiver didn't answer within 0.05 s"
    assert await delivery.ping(receiver.url) == "the receiver can't be reached: Connection refused"
    assert SECRET not in (await delivery.ping(f"http://127.0.0.1:99999/{SECRET}") or SECRET)


async def test_https_goes_through_the_proxy(monkeypatch):
    async with receiving() as proxy:
        proxy.status = 407
        monkeypatch.setenv("https_proxy", proxy.url.removesuffix(SECRET))
        monkeypatch.setenv("no_proxy", "")
        assert await delivery.post("https://receiver.invalid/topic", MESSAGE) == "HTTPS_PROXY answered 407"


async def test_a_program_gets_the_message_and_no_keys(tmp_path, monkeypatch):
    monkeypatch.setenv("VOLSTORE_ENCRYPTION_KEYS", "key")
    assert await delivery.run(program(tmp_path, '(echo "$1$VOLSTORE_ENCRYPTION_KEYS"; cat) >got'), MESSAGE) == ""
    assert (tmp_path / "got").read_text() == f"{MESSAGE.title}\n{MESSAGE.text}\n"


@pytest.mark.parametrize(
    ("script", "patience", "why"),
    [
        (f"echo one; echo no smtp://me:{SECRET}@mail >&2; exit 7", 60, "exited with 7: no smtp://…"),
        ("sleep 30", 0.05, "didn't end within 0.05 s"),
    ],
)
async def test_a_program_that_fails(tmp_path, monkeypatch, script, patience, why):
    monkeypatch.setattr(delivery, "PATIENCE", patience)
    path = program(tmp_path, script)
    assert await delivery.run(path, MESSAGE) == f"{path} {why}"
    path.unlink()
    assert await delivery.run(path, MESSAGE) == f"{path} can't be started: No such file or directory"
