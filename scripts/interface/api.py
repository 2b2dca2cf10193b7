"""Maintains the snapshots of the public API. scripts/interface/run.sh runs it.

    api.py facts < LISTING      reduces the output of cargo-public-api to self-contained lines
    api.py program SNAPSHOT...  prints a Rust program that uses every line

Line N of the program checks line N of the concatenated snapshots. The program compiles as long as
all code that relies on those lines does, so a compatible generalization passes.
"""

import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

UNSTABLE_TRAITS = re.compile(r"std::marker::(Freeze|UnsafeUnpin|StructuralPartialEq)\b")
# rustdoc names the private modules in which the standard library defines its items.
STD_PATH = re.compile(r"\b(?:core|alloc|std)::(\w+)(?:::[a-z_]+)*::([A-Z]\w*)")
# It does the same for other crates. These are the public names of such modules.
PUBLIC_MODULES = {
    r"futures_core::stream::": "futures_core::",
    r"\bopenraft::(type_config|config::config)::(?=[A-Z])": "openraft::",
    r"\bopenraft::storage::([a-z0-9_]+::)+": "openraft::storage::",
    r"\bringwal::streams::handle::": "ringwal::streams::",
}
# Structs with hidden fields, which a program builds and matches only with `..`.
OPEN_STRUCTS = {"ringwal::format::State"}
PRELUDE = (
    "#![allow(warnings)] use std::marker::PhantomData as Is; "
    "fn type_of<T: ?Sized>(_: &T) -> Is<T> { Is } "
)


def split(text: str, separator: str) -> list[str]:
    """Splits at each separator outside brackets."""
    parts, depth, start = [], 0, 0
    for at, char in enumerate(text):
        if depth == 0 and at >= start and text.startswith(separator, at):
            parts.append(text[start:at])
            start = at + len(separator)
        depth += (char in "<([") - (char in ">)]" and text[at - 1] != "-")
    return [*parts, text[start:]]


def bracketed(text: str, opening: str) -> tuple[str, str]:
    """If the text starts with the bracket, returns its contents and the rest."""
    if not text.startswith(opening):
        return "", text
    depth = 0
    for at, char in enumerate(text):
        depth += (char in "<([") - (char in ">)]" and text[at - 1] != "-")
        if depth == 0:
            return text[1:at], text[at + 1 :]
    raise ValueError(f"unbalanced brackets in {text}")


def facts(listing: Iterable[str]) -> Iterator[str]:
    """Drops what a trait implies, and joins each associated type with its impl."""
    header, owner = "", None
    for raw in listing:
        line = STD_PATH.sub(r"std::\1::\2", raw.strip())
        for private, public in PUBLIC_MODULES.items():
            line = re.sub(private, public, line)
        if line.startswith("impl"):
            sides = split(split(line, " where ")[0], " for ")
            header, owner = line, sides[1] if len(sides) == 2 else None
            if owner and " !" not in sides[0] and not UNSTABLE_TRAITS.search(line):
                yield line
        elif owner and (
            member := re.match(rf"pub (async fn|fn|type) {re.escape(owner)}::(.*)", line)
        ):
            if member[1] == "type":
                yield f"{header} {{ type {member[2]} }}"
        else:
            owner = None
            yield line


def plain(path: str) -> str:
    """The path without generic arguments."""
    return "::".join(part.split("<")[0] for part in split(path, "::"))


def function(declared: str, rest: str, qualifier: str = "") -> str:
    """A function that declares the lifetimes in `rest`, and the generics `declared`."""
    own = [part for part in split(declared, ", ") if part]
    if re.search(r"::machine::\w+<S>", rest):
        # The listing omits the bounds of a type's own parameter.
        own = [part for part in own if part.split(":")[0] != "S"]
        own.append("S: ringwal::machine::StateMachine")
    if "::GroupLog<C>" in rest and own == ["C"]:
        own = ["C: openraft::RaftTypeConfig"]
    if "::CommandCommit<R>" in rest and "R" not in [part.split(":")[0] for part in own]:
        own.append("R")
    used = set(re.findall(r"'[a-z]\w*", declared + rest)) - {"'static"}
    bound = {part.split(":")[0] for part in own}
    bound.update(re.findall(r"'\w+", " ".join(re.findall(r"for<[^>]*>", declared + rest))))
    return f"{qualifier}fn check<{', '.join(sorted(used - bound) + own)}>{rest}"


class Api:
    """The lines of a snapshot."""

    def __init__(self, lines: list[str]) -> None:
        self.traits = set()
        self.enums = set()
        self.types: dict[str, str] = {}
        self.members: dict[str, set[str]] = {}
        for line in lines:
            if found := re.search(r"pub (struct|enum|trait) ([\w:]*\w)(<[^>]*>)?", line):
                self.types[found[2]] = found[2] + (found[3] or "")
                self.traits.update([found[2]] if found[1] == "trait" else [])
                self.enums.update([found[2]] if found[1] == "enum" else [])
            elif found := re.search(r"pub (ringwal[\w:]*)::(\w+)", line):
                self.members.setdefault(found[1], set()).add(found[2])

    def check(self, line: str) -> str:
        """Rust items that compile only if the line holds."""
        is_exhaustive = "#[non_exhaustive]" not in line
        line = re.sub(r"#\[[^\]]*\] ", "", line)
        if line.startswith("impl"):
            return self.implementation(line.removeprefix("impl"))
        if found := re.match(r"pub ((?:const |async )?)fn (.*)", line):
            return self.call(found[1], found[2])
        if found := re.match(r"pub (mod|struct|enum|trait|use) ([\w:]*\w)", line):
            exhaustive = self.exhaustive(found[2]) if is_exhaustive else ""
            return f"use {found[2]} as _; {exhaustive}"
        if found := re.match(r"pub const (\S+): (.*)", line):
            owner, _, name = found[1].rpartition("::")
            if owner in self.traits:
                return f"fn check<S: {owner}>() -> {found[2]} {{ S::{name} }}"
            return f"const CHECK: {found[2]} = {found[1]};"
        if line.startswith("pub type "):
            return self.alias(line.removeprefix("pub type "))
        if line.startswith("pub ringwal::"):
            return self.member(line.removeprefix("pub "))
        raise ValueError(f"api.py cannot check this line: {line}")

    def implementation(self, text: str) -> str:
        declared, text = bracketed(text, "<")
        text, _, associated = text.strip().removesuffix(" }").partition(" { type ")
        text, _, bounds = text.partition(" where ")
        trait, owner = split(text, " for ")
        if trait == "std::ops::Drop":
            return ""
        if "<" not in trait:
            trait += "<>"
        if associated:
            trait = f"{trait[:-1]}{'' if trait.endswith('<>') else ', '}{associated}>"
        # Inside the bound, an elided lifetime would be a different one.
        trait, owner = (re.sub(r"&(?!')", "&'r ", it).replace("'_", "'r") for it in (trait, owner))
        signature = f"(x: Is<{owner}>) -> Is<impl {trait} + ?Sized> where {bounds} {{ x }}"
        return function(declared, signature)

    def call(self, qualifier: str, text: str) -> str:
        head = split(text, "(")[0]
        *owners, name = split(head, "::")
        owner, declared = "::".join(owners), bracketed(name[len(plain(name)) :], "<")[0]
        parameters, result = bracketed(text[len(head) :], "(")
        types = [re.sub(r"\bself$", "Self", it) for it in split(parameters, ", ") if it]
        if owner in self.traits:
            declared, owner = f"S: {owner} + ?Sized, {declared}", "S"
        owner = owner.replace("'_", "'o")
        # Name the lifetime that elision gives to the result.
        if types and re.fullmatch(r"&(mut )?Self", types[0]):
            types[0] = types[0].replace("&", "&'s ")
            result = re.sub(r"&(?!')", "&'s ", result).replace("'_", "'s")
        arguments = [f"a{index}" for index in range(len(types))]
        listed = ", ".join(f"{name}: {it}" for name, it in zip(arguments, types))
        call = f"{plain(head)}({', '.join(arguments)}){'.await' if 'async' in qualifier else ''}"
        signature = re.sub(r"\bSelf\b", owner, f"({listed}){result} {{ {call} }}")
        return function(declared, signature, qualifier)

    def alias(self, text: str) -> str:
        name, _, target = text.partition(" = ")
        name = name.partition(": ")[0]
        owner, _, member = name.rpartition("::")
        if owner in self.traits:
            return f"fn check<S: {owner}>(_: Is<S::{member}>) {{}}"
        declared = bracketed(name[len(plain(name)) :], "<")[0]
        return function(declared, f"(x: Is<{name}>) -> Is<{target}> {{ x }}")

    def member(self, text: str) -> str:
        """Checks a variant, or a field of a struct or a variant."""
        if found := re.fullmatch(r"([\w:]+) = (-?\d+)", text):
            return f"const _: () = assert!({found[1]} as i128 == {found[2]});"
        path, _, field_type = text.partition(": ")
        path, parenthesis, rest = path.partition("(")
        parent, _, name = path.rpartition("::")
        if not field_type:
            types = split(rest[:-1], ", ") if parenthesis else []
            return self.fields(parent, path, {str(at): it for at, it in enumerate(types)})
        owner = parent if parent in self.types else parent.rpartition("::")[0]
        return self.fields(owner, parent, {name: field_type})

    def fields(self, owner: str, path: str, types: dict[str, str]) -> str:
        pattern = "".join(f"{name}: f{name}, " for name in types)
        # Two statements, or a reference to an `Arc<T>` would coerce to one to `T`.
        check = "let found = type_of(f{}); let _: Is<{}> = found; "
        checks = "".join(check.format(*field) for field in types.items())
        body = f"if let {path} {{ {pattern}.. }} = x {{ {checks}}}"
        return function("", f"(x: &{self.types.get(owner, owner)}) {{ {body} }}")

    def exhaustive(self, path: str) -> str:
        """Checks that an enum has no new variant, and a struct with public fields no new field."""
        members = sorted(self.members.get(path, ()))
        if not members or path in OPEN_STRUCTS:
            return ""
        if path in self.enums:
            pattern = " | ".join(f"{path}::{name} {{ .. }}" for name in members)
        else:
            pattern = f"{path} {{ {', '.join(f'{name}: _' for name in members)} }}"
        return function("", f"(x: &{self.types[path]}) {{ match x {{ {pattern} => () }} }}")


def main(command: str, *snapshots: str) -> None:
    if command == "facts":
        print(*sorted(set(facts(sys.stdin))), sep="\n")
        return
    lines = [line for name in snapshots for line in Path(name).read_text().splitlines()]
    api = Api(lines)
    checks = (f"const _: () = {{ {api.check(line)} }};" for line in lines)
    print(PRELUDE + "\n".join(checks))


if __name__ == "__main__":
    main(*sys.argv[1:])
