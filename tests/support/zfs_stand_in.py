"""The programs zpool and zfs for one pool, as far as hacore calls them. Run as ``zfs_stand_in.py DIRECTORY WORDS``.

They follow ``zfs_iter_cb`` and ``share_mount_one`` of OpenZFS. The pool is in DIRECTORY/pool.json.
"""

import json
import shutil
import sys
from pathlib import Path

Properties = dict[str, str]


def can_mount(dataset: Properties) -> bool:
    is_partly_received = dataset.get("inconsistent") == "1" and "receive_resume_token" in dataset
    is_left_out = is_partly_received or dataset.get("redacted") == "1" or dataset.get("zoned") == "on"
    return "mountpoint" in dataset and dataset.get("keystatus") != "unavailable" and not is_left_out


def main(directory: Path, words: list[str]) -> None:
    file = directory / "pool.json"
    pool = json.loads(file.read_text())
    datasets: dict[str, Properties] = pool["datasets"]
    mounted: list[str] = pool["mounted"]
    match words:
        case ["import", *options, _]:
            pool["import_options"] = options
            (directory / "kstat/tank").mkdir(parents=True)
            (directory / "kstat/tank/state").write_text("ONLINE")
            mounted += [name for name in datasets if can_mount(datasets[name]) and "canmount" not in datasets[name]]
        case ["export", _]:
            shutil.rmtree(directory / "kstat/tank")
            mounted.clear()
        case ["get", *_]:
            print(pool["multihost"])
        case ["load-key", name] if Path(datasets[name]["keylocation"].removeprefix("file://")).exists():
            datasets[name]["keystatus"] = "available"
        case ["mount", name] if can_mount(datasets[name]):
            mounted.append(name)
        case ["unmount", name]:
            mounted.remove(name)
        case ["list", *_, "-o", columns, _]:
            for name, dataset in datasets.items():
                shown = {"name": name, "canmount": "on", "mounted": "yes" if name in mounted else "no", **dataset}
                print("\t".join(shown.get(column, "-") for column in columns.split(",")))
        case ["list", *_]:
            pass
        case _:
            sys.exit(f"cannot {' '.join(words)}")
    file.write_text(json.dumps(pool))


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
