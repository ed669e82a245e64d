"""As much of `kubectl` as volstore's manual needs, where no Kubernetes runs. Pod N of the manifest's StatefulSet is a
server on the machine 10.0.0.N+1 of `machines.py`, with the variables and files that the manifest gives it.

Secrets are JSON files in the current folder. A pod that ends isn't restarted, and the Service leads to pod 0.
"""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import yaml

DEPLOY = Path(__file__).parents[2] / "deploy"
DISK = "/var/home/disk"
PODS = {f"volstore-{number}": f"10.0.0.{number + 1}" for number in range(3)}


def _on(pod, script):
    subprocess.run(["ssh", f"root@{PODS[pod]}", "sh -e"], input=script, text=True, check=True)


def _secret(name):
    return Path(f"secret-{name}.json")


def _start(pod):
    manifest = yaml.safe_load_all((DEPLOY / "kubernetes/volstore.yaml").read_text())
    spec = next(one for one in manifest if one["kind"] == "StatefulSet")["spec"]["template"]["spec"]
    (container,) = spec["containers"]
    variables = {"VOLSTORE_DATA_DIR": f"{DISK}/data"}
    for source in (one["secretRef"] for one in container.get("envFrom", ())):
        if _secret(source["name"]).exists() or not source.get("optional"):
            variables |= json.loads(_secret(source["name"]).read_text())
    variables |= {one["name"]: one.get("value", pod).replace("$(VOLSTORE_NAME)", pod) for one in container["env"]}

    names = "".join(f"{address} {name}.volstore-raft\n" for name, address in PODS.items())
    files = {"/etc/hosts": f"127.0.0.1 localhost\n{PODS['volstore-0']} volstore\n{names}"}
    for volume in spec["volumes"]:
        content = json.loads(_secret(volume["secret"]["secretName"]).read_text())
        for mount in (one for one in container["volumeMounts"] if one["name"] == volume["name"]):
            if "subPathExpr" in mount:
                files[mount["mountPath"]] = content[mount["subPathExpr"].replace("$(VOLSTORE_NAME)", pod)]
            else:
                files |= {
                    f"{mount['mountPath']}/{one['path']}": content[one["key"]] for one in volume["secret"]["items"]
                }

    arguments = json.loads(re.search(r"^CMD (.*)", (DEPLOY / "container/Containerfile").read_text(), re.M)[1])
    command = ["env", *(f"{name}={value}" for name, value in variables.items()), "volstore", *arguments]
    writing = [f"mkdir -p {Path(path).parent}; printf %s {shlex.quote(text)} >{path}" for path, text in files.items()]
    _on(pod, "\n".join(["umask 077", *writing, f"{shlex.join(command)} </dev/null >log 2>&1 & echo $! >pid"]))


def main(arguments):
    match arguments:
        case ["apply", "-f", "deploy/kubernetes/"]:
            for pod in PODS:
                _start(pod)
        case ["create", "secret", "generic", name, *sources]:
            content = {}
            for source in sources:
                option, key, *value = source.split("=", 2)
                content[key] = value[0] if option == "--from-literal" else Path(*value or [key]).read_text()
            _secret(name).write_text(json.dumps(content))
        case ["delete", "secret", name]:
            _secret(name).unlink()
        case ["delete", *things]:
            (pod,) = (thing.removeprefix("pod/") for thing in things if thing.startswith("pod/"))
            _on(pod, "while kill $(cat pid) 2>/dev/null; do sleep 0.1; done")
            if f"pvc/data-{pod}" in things:
                _on(pod, f"rm -r {DISK}")
            _start(pod)
        case _:
            sys.exit(f"this stand-in can't do {arguments}")


if __name__ == "__main__":
    assert sys.argv[1:3] == ["-n", "volstore"]
    main(sys.argv[3:])
