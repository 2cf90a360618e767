"""The modules of `benches/figures.py`.

- `programs` builds what is measured, and `machine` detects other load.
- `stores`, `openraft`, `independent`, `collector`, `searches`, `tlc`, `checkers` and `growth` define the loads.
- `rounds` runs them in turn, and `results` stores and summarises the samples.
- `tables` formats the results, and `pages` writes them into the manual.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The peers, the raw results and by default the servers' data.
WORK = ROOT / "target/figures"
