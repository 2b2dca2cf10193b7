#!/usr/bin/env python3
"""Inserts the deliberate bugs of mutations.toml into a copy of the source.

mutate.py check       fails unless each original text occurs exactly once
mutate.py copy DIR    makes DIR a copy with all bugs, and prints their names

In the copy, the environment variable RINGWAL_MUTATION switches one bug on.
"""

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SWITCH = """
pub(crate) fn mutated(name: &str) -> bool {
    static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    NAME.get_or_init(|| std::env::var("RINGWAL_MUTATION").ok()).as_deref() == Some(name)
}
"""

# The start and end of a piece of the source, and the text that replaces it.
Edit = tuple[int, int, str]


def edits_of(source: str, name: str, original: str, replacement: str) -> list[Edit]:
    words = re.findall(r"\w+|\S", original)
    found = list(re.finditer(r"\s*".join(map(re.escape, words)), source))
    if len(found) != 1:
        raise ValueError(f"{name}: `{original}` occurs {len(found)} times")
    start, end = found[0].span()
    switched = replacement.replace("BUG", f'crate::mutated("{name}")')
    before, is_kept, after = switched.partition("$0")
    # Two insertions leave the original in place, so that another mutation can use it too.
    return [(start, start, before), (end, end, after)] if is_kept else [(start, end, before)]


def mutate(source: str, mutations: dict[str, list[str]]) -> str:
    edits = [
        edit
        for name, texts in mutations.items()
        for original, replacement in zip(texts[::2], texts[1::2], strict=True)
        for edit in edits_of(source, name, original, replacement)
    ]
    result, at = "", 0
    for start, end, text in sorted(edits):
        if start < at:
            raise ValueError(f"two mutations replace `{source[start:at]}`")
        result, at = result + source[at:start] + text, end
    return result + source[at:]


def copy(mutated: dict[str, str], target: Path) -> None:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    names = {name for name in listed if (ROOT / name).is_file()}
    for name in names:
        data = mutated[name].encode() if name in mutated else (ROOT / name).read_bytes()
        path = target / name
        # An unchanged file keeps its time, so that cargo does not build it again.
        if not path.is_file() or path.read_bytes() != data:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
            shutil.copymode(ROOT / name, path)
    for path in target.rglob("*.rs"):
        if path.relative_to(target).as_posix() not in names:
            path.unlink()


def main(arguments: list[str]) -> int:
    if (arguments[:1], len(arguments)) not in ((["check"], 1), (["copy"], 2)):
        print(__doc__, file=sys.stderr)
        return 2
    table = tomllib.loads((ROOT / "scripts/mutations/mutations.toml").read_text())
    mutated: dict[str, str] = {}
    for name, mutations in table.items():
        try:
            mutated[name] = mutate((ROOT / name).read_text(), mutations)
        except (OSError, ValueError) as error:
            print(f"{name}: {error}; update scripts/mutations/mutations.toml", file=sys.stderr)
    if len(mutated) < len(table):
        return 1
    if arguments[0] == "copy":
        for lib in {name.partition("src/")[0] + "src/lib.rs" for name in table}:
            mutated[lib] = (ROOT / lib).read_text() + SWITCH
        copy(mutated, Path(arguments[1]))
        print(*sorted({name for mutations in table.values() for name in mutations}), sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
