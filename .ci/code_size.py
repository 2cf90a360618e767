#!/usr/bin/env python3
"""Fails if the test build generates more machine code than its budget.

    .ci/code_size.py ARTIFACTS

ARTIFACTS holds the messages of `cargo build --message-format json`. The time of a build follows the code that it
generates, and most of that code is copies of generic functions. Unlike a time, these counts are the same on every
x86-64 Linux machine.
"""

import json
import struct
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

# Lower a limit when its count falls. Before you raise one, see "Build time" in CONTRIBUTING.md.
LIMITS = {
    "kB of code": 379_000,
    "kB in the largest target": 47_200,
    "kB in unit test programs": 54_300,
    "test programs": 153,
    "searches": 26,
    "task types": 350,
    "replicas": 37,
    "stable sorts": 658,
}

# For each large generic, a part of the symbol of a function that every copy has.
MARKERS = {
    "searches": b"BfsChecker$LT$M$GT$11check_block17h",
    "task types": b"4task4core17Cell$LT$T$C$S$GT$3new17h",
    "replicas": b"Replica$LT$S$GT$$GT$6around17h",
    "stable sorts": b"6stable14driftsort_main17h",
}

SECTION_HEADER = struct.Struct("<IIQQQQIIQQ")
SYMBOL = struct.Struct("<IBBHQQ")
SHT_SYMTAB, STT_FUNC, STT_FILE = 2, 2, 4

Function = tuple[bytes, int]


def elf_files(path: Path) -> Iterator[bytes]:
    """The file itself if it is a program, or the object files in a library."""
    data = path.read_bytes()
    if not data.startswith(b"!<arch>\n"):
        yield data
        return
    position = 8
    while position < len(data):
        length = int(data[position + 48 : position + 58])
        position += 60
        if data.startswith(b"\x7fELF", position):
            yield data[position : position + length]
        position += length + length % 2


def own_functions(elf: bytes) -> Iterator[Function]:
    """The symbols and sizes of the functions that were compiled for this file, without those of linked libraries."""
    (headers,) = struct.unpack_from("<Q", elf, 0x28)
    (count,) = struct.unpack_from("<H", elf, 0x3C)

    def header(number: int) -> tuple[int, ...]:
        return SECTION_HEADER.unpack_from(elf, headers + number * SECTION_HEADER.size)

    # A count that exceeds 16 bits is stored as the size of section 0.
    sections = map(header, range(count or header(0)[5]))
    start, length, link = next(section[4:7] for section in sections if section[1] == SHT_SYMTAB)
    strings = header(link)[4]

    def name(offset: int) -> bytes:
        return elf[strings + offset : elf.index(0, strings + offset)]

    # The linker lists symbols under the names of their code generation units, beginning with the program's own.
    crate = None
    for offset, info, _, _, _, size in SYMBOL.iter_unpack(elf[start : start + length]):
        kind = info & 0xF
        if kind == STT_FILE:
            unit, is_rust, _ = name(offset).partition(b"-cgu.")
            if crate is not None and unit != crate:
                return
            if is_rust:
                crate = unit
        elif kind == STT_FUNC and size and crate is not None:
            yield name(offset), size


def measure(artifacts: Path) -> tuple[Counter[str], Counter[str]]:
    """The counts of `LIMITS`, and the size of each target in kB."""
    counts: Counter[str] = Counter()
    sizes: Counter[str] = Counter()
    for message in map(json.loads, artifacts.read_text().splitlines()):
        if message["reason"] != "compiler-artifact" or not message["package_id"].startswith("path+"):
            continue
        kind, is_test = message["target"]["kind"][0], message["profile"]["test"]
        files = [file for file in message["filenames"] if file.endswith(".rlib") or file == message["executable"]]
        functions = [function for file in files for elf in elf_files(Path(file)) for function in own_functions(elf)]
        size = round(sum(size for _, size in functions) / 1000)
        is_unit_test = is_test and kind in ("lib", "bin")
        package = Path(message["manifest_path"]).parent.name
        sizes[f"{package}: {'unit tests of ' * is_unit_test}{kind} {message['target']['name']}"] += size
        counts["kB in unit test programs"] += size * is_unit_test
        counts["test programs"] += is_test
        symbols = b"\n".join(symbol for symbol, _ in functions)
        counts.update({name: symbols.count(marker) for name, marker in MARKERS.items()})
    counts["kB of code"] = sizes.total()
    counts["kB in the largest target"] = max(sizes.values(), default=0)
    return counts, sizes


def main() -> None:
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_file():
        sys.exit(__doc__)
    counts, sizes = measure(Path(sys.argv[1]))
    print("The largest targets:", *(f"{size:9} kB  {name}" for name, size in sizes.most_common(10)), sep="\n")
    failures = []
    for name, limit in LIMITS.items():
        print(f"{name}: {counts[name]} (limit {limit})")
        if counts[name] == 0:
            failures.append(f"FAILED  {name}: none found; have the compiler's symbols or a marker's function changed?")
        elif counts[name] > limit:
            failures.append(f"FAILED  {name}: {counts[name]} is above the limit of {limit}")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
