"""A real Kubernetes cluster of several machines on this host, as root. Exit code 3: this host cannot run it."""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from . import host, images
from .lab import Lab
from .network import FAMILIES


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser("python -m tests.lab", description=__doc__)
    verbs = top.add_subparsers(dest="verb", required=True)

    def verb(name: str, text: str, *arguments: str) -> argparse.ArgumentParser:
        made = verbs.add_parser(name, help=text, description=text)
        for each in arguments:
            made.add_argument(each)
        return made

    verb("check", "name what this host lacks")
    up = verb("up", "start it with today's images, and print the variables to export")
    run = verb("run", "start it with today's images, run a command in it, and remove it")
    for each in (up, run):
        each.add_argument("-n", "--machines", type=int, default=3)
        each.add_argument("--family", choices=FAMILIES, default="ipv4", help="dual has IPv4 first, dual-ipv6 IPv6")
        each.add_argument("--flag", action="append", default=[], help="such as kube-apiserver:--v=4")
    load = verb("load", "load today's images, or these archives, onto every machine")
    for each in (up, run, load):
        each.add_argument("--full", action="store_true", help="build the images as users do, which takes longer")
    load.add_argument("archives", nargs="*", type=Path)
    run.add_argument("command", nargs="+")
    verb("down", "remove it, or what a crash has left of it")
    verb("off", "pull a machine's plug", "machine")
    verb("on", "start a machine", "machine")
    verb("cut", "drop all packets of a machine", "machine")
    verb("join", "undo `cut`", "machine")
    verb("in", "run a command on a machine, or on `hub`", "machine").add_argument("command", nargs=argparse.REMAINDER)
    verb("volume", "print the folder of a claim's volume", "namespace", "claim")
    verb("fill", "fill a claim's volume", "namespace", "claim").add_argument("--leave", type=int, default=0)
    verb("unfill", "undo `fill`", "namespace", "claim")
    verb("flip", "flip a bit in a file of a volume", "namespace", "claim", "file").add_argument("--offset", type=int)
    return top


def load(lab: Lab, full: bool) -> None:
    with tempfile.TemporaryDirectory(dir=lab.folder) as folder:
        lab.load(*(images.built if full else images.patched)(Path(folder)))


def act(lab: Lab, asked: argparse.Namespace) -> int:
    flags: dict[str, list[str]] = {}
    for program, _, flag in (each.partition(":") for each in getattr(asked, "flag", ())):
        flags.setdefault(program, []).append(flag)
    if asked.verb == "run":
        with lab.started(asked.machines, flags, asked.family):
            load(lab, asked.full)
            return subprocess.run(asked.command, env=os.environ | lab.env, check=False).returncode
    if asked.verb == "in":
        inside = lab.hub if asked.machine == "hub" else lab[asked.machine].inside
        return subprocess.run(inside.command(*asked.command), env=os.environ | lab.env, check=False).returncode
    if asked.verb == "up":
        lab.up(asked.machines, flags, asked.family)
        load(lab, asked.full)
        print("export", *(f"{name}={shlex.quote(value)}" for name, value in lab.env.items()))
    elif asked.verb in ("off", "on", "cut", "join"):
        getattr(lab[asked.machine], asked.verb)()
    elif hasattr(asked, "claim"):
        volume = lab.volume(asked.namespace, asked.claim)
        {
            "volume": lambda: print(volume.path),
            "fill": lambda: volume.fill(asked.leave),
            "unfill": volume.unfill,
            "flip": lambda: volume.flip(asked.file, asked.offset),
        }[asked.verb]()
    elif asked.verb == "load":
        lab.load(*asked.archives) if asked.archives else load(lab, asked.full)
    else:
        {"check": host.check, "down": lab.down}[asked.verb]()
    return 0


if __name__ == "__main__":
    sys.exit(host.main(lambda: act(Lab(), parser().parse_args())))
