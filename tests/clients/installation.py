"""Where the clients that are not Python come from: each is installed once, by its own package manager, pinned.

Owns a folder outside of the repository (`$XDG_CACHE_HOME/kraft-clients`), a folder in it for each client and version of
its driver. Invariant: a folder under its final name is whole; two processes that want it make it once. Refuses with
MissingError, whose text a person can act on, where the runtime or the network is not to be had.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

DRIVERS = Path(__file__).parent / "drivers"
INSTALL_S = 600
JAVA = ("java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
KCAT_PACKAGES = ("kcat", "librdkafka1", "libyajl2")


class MissingError(Exception):
    """This client can't be had on this machine; the text says what is missing."""


def command_of(name: str) -> list[str]:
    """The command that runs the client's driver, installed where it was not."""
    return _COMMANDS[name]()


def environment_of(name: str) -> dict[str, str]:
    """The driver's environment: the caller's, without what would point a client elsewhere."""
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("KRAFT_", "KAFKA_"))}
    if name == "kafkajs":
        environment["KAFKAJS_NO_PARTITIONER_WARNING"] = "1"
    return environment


def _python(script: str) -> Callable[[], list[str]]:
    return lambda: [sys.executable, "-P", "-c", _RUN_SCRIPT, str(DRIVERS), str(DRIVERS / script)]


_RUN_SCRIPT = """
import runpy, sys
folder, script = sys.argv[1:3]
sys.argv[:3] = [script]
sys.path.insert(0, folder)
runpy.run_path(script, run_name="__main__")
"""
"""`-P` keeps the working directory out; the drivers' folder is the one that a driver may import from."""


def _kcat() -> list[str]:
    """The one on PATH, or Debian's packages, unpacked and not installed."""
    found = shutil.which("kcat")
    if found is None:
        folder = _installed("kcat", [], _unpack_kcat, needs=("apt-get", "dpkg-deb"))
        library = next(folder.glob("usr/lib/*/librdkafka.so.1")).parent
        found = f"{library}:{folder / 'usr/bin/kcat'}"
    return [*_python("kcat_driver.py")(), found]


def _unpack_kcat(folder: Path) -> None:
    _run(["apt-get", "download", "-q", *KCAT_PACKAGES], folder)
    for package in folder.glob("*.deb"):
        _run(["dpkg-deb", "-x", str(package), str(folder)], folder)


def _kafkajs() -> list[str]:
    folder = _installed(
        "kafkajs", ["package.json", "package-lock.json", "driver.js"], _npm_install, needs=("node", "npm")
    )
    return ["node", str(folder / "driver.js")]


def _npm_install(folder: Path) -> None:
    _run(["npm", "ci", "--no-audit", "--no-fund", "--silent"], folder)


def _franz_go() -> list[str]:
    folder = _installed(
        "franz-go", ["go.mod", "go.sum", "main.go", "copy.go", "transactions.go", "work.go"], _go_build, needs=("go",)
    )
    return [str(folder / "driver")]


def _kafka_go() -> list[str]:
    files = ["go.mod", "go.sum", "main.go", "member.go", "admin.go"]
    return [str(_installed("kafka-go", files, _go_build, needs=("go",)) / "driver")]


def _sarama() -> list[str]:
    return [str(_installed("sarama", ["go.mod", "go.sum", "main.go"], _go_build, needs=("go",)) / "driver")]


def _go_build(folder: Path) -> None:
    _run(["go", "build", "-o", "driver", "."], folder)


def _java() -> list[str]:
    folder = _installed("java", ["pom.xml", "Driver.java", "Worker.java"], _maven_copy, needs=("java", "javac", "mvn"))
    return [*JAVA, "-Xmx256m", "-cp", f"{folder / 'lib/*'}:{folder}", "Driver"]


def java_tools() -> list[str]:
    """Java with the class path of Kafka's own command-line tools."""
    return _java()[:-1]


def java_applications() -> list[str]:
    """Java with the class path of Kafka Streams, Kafka Connect and our own WordCount."""
    files = ["pom.xml", "AppInfoParser.java", "WordCount.java"]
    folder = _installed("java-applications", files, _maven_copy, needs=("java", "javac", "mvn"))
    return [*JAVA, "-Xmx512m", "-cp", f"{folder / 'lib/*'}:{folder}"]


def java_printers() -> list[str]:
    """The command that prints schemas again with Java's libraries for Avro and Protobuf."""
    folder = _installed("java-printers", ["pom.xml", "Reprint.java"], _maven_copy, needs=("java", "javac", "mvn"))
    return [*JAVA, "-Xmx256m", "-cp", f"{folder / 'lib/*'}:{folder}", "Reprint"]


def kafka_servers() -> list[str]:
    """Java with the class path of Kafka's broker."""
    folder = _installed("kafka-servers", ["pom.xml"], _maven_jars, needs=("java", "mvn"))
    return [*JAVA, "-Xmx512m", "-cp", str(folder / "lib/*")]


def mirror_maker() -> list[str]:
    """The command that runs MirrorMaker 2."""
    folder = _installed("mirror-maker", ["pom.xml"], _maven_jars, needs=("java", "mvn"))
    return [*JAVA, "-Xmx512m", "-cp", str(folder / "lib/*"), "org.apache.kafka.connect.mirror.MirrorMaker"]


def kafka_tests(version: str) -> list[str]:
    """Java with the class path of Kafka's integration tests, and of the stand-in that gives them Kraft's nodes."""
    files = sorted(file.name for file in (DRIVERS / "kafka-tests").iterdir())
    install = partial(_patch_kafka_tests, version)
    folder = _installed("kafka-tests", files, install, needs=("java", "javac", "mvn"), variant=version)
    logging = f"-Dlog4j2.configurationFile={folder / 'log4j2.properties'}"
    mockito = f"-javaagent:{next(folder.glob('lib/mockito-core-*.jar'))}"
    return [*JAVA, "-Xmx1g", "-Xmn128m", logging, mockito, "-cp", f"{folder / 'patched'}:{folder}:{folder / 'lib/*'}"]


def _patch_kafka_tests(version: str, folder: Path) -> None:
    """Only the download may skip the suite. An error in the stand-in must fail it."""
    _maven_jars(folder, "--activate-profiles", version)
    sources = [file.name for file in folder.glob("*.java")]
    subprocess.run(
        ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", "lib/*", "-d", ".", *sources],
        cwd=folder,
        check=True,
    )
    subprocess.run([*JAVA, "-cp", ".:lib/*", "standin.Patches", "patched", version], cwd=folder, check=True)


def event_source_libraries() -> Path:
    """The folder with npm's EventSource libraries, and our script that follows a topic with one of them."""
    files = ["package.json", "package-lock.json", "follow.mjs"]
    return _installed("event-source", files, _npm_install, needs=("node", "npm"))


def typescript_generator() -> Path:
    """The folder whose `node_modules` has openapi-typescript, openapi-fetch and TypeScript's compiler."""
    files = ["package.json", "package-lock.json"]
    return _installed("generated-typescript", files, _npm_install, needs=("node", "npm"))


def java_generator() -> Path:
    """The folder whose `lib` has openapi-generator, and the libraries that its Java client needs."""
    return _installed("generated-java", ["pom.xml"], _maven_jars, needs=("java", "javac", "mvn"))


def _maven_jars(folder: Path, *options: str) -> None:
    _run(["mvn", "-q", "-B", *options, "dependency:copy-dependencies", "-DoutputDirectory=lib"], folder)


def _maven_copy(folder: Path) -> None:
    _maven_jars(folder)
    _run(["javac", "-nowarn", "-cp", "lib/*", "-d", ".", *(file.name for file in folder.glob("*.java"))], folder)


_COMMANDS: dict[str, Callable[[], list[str]]] = {
    "confluent-kafka": _python("confluent_kafka_driver.py"),
    "aiokafka": _python("aiokafka_driver.py"),
    "kafka-python": _python("kafka_python_driver.py"),
    "kcat": _kcat,
    "kafkajs": _kafkajs,
    "franz-go": _franz_go,
    "kafka-go": _kafka_go,
    "sarama": _sarama,
    "java": _java,
}


def _old_go(client: str) -> list[str]:
    return [str(_installed("old-go", ["go.mod", "go.sum", "main.go"], _go_build, needs=("go",)) / "driver"), client]


def _old_java() -> list[str]:
    folder = _installed("old-java", ["pom.xml", "Application.java"], _maven_copy, needs=("java", "javac", "mvn"))
    return [*JAVA, "-Xmx256m", "-cp", f"{folder / 'lib/*'}:{folder}", "Application"]


def _old_python() -> list[str]:
    """The packages lie beside the script, so Python prefers them to those of the tests."""
    folder = _installed("old-python", ["requirements.txt", "old_application.py"], _pip_install, needs=())
    return [sys.executable, str(folder / "old_application.py")]


def spark_packages() -> Path:
    """Return a folder with PySpark, which is too large for the environment of all tests."""
    return _installed("spark", ["requirements.txt"], _pip_install, needs=("java",))


def _pip_install(folder: Path) -> None:
    pip = ["uv", "pip"] if shutil.which("uv") else [sys.executable, "-m", "pip"]  # an environment of uv has no pip
    _run([*pip, "install", "--quiet", "--target", ".", "--requirement", "requirements.txt"], folder)


OLD_CLIENTS: dict[str, Callable[[], list[str]]] = {
    "sarama-1.42": partial(_old_go, "sarama"),
    "kafka-go-conn": partial(_old_go, "conn"),
    "kafka-go-writer": partial(_old_go, "writer"),
    "kafka-python-2.0.2": _old_python,
    "java-2.8": _old_java,
}
"""What returns the command of each application in `test_old_clients.py`."""


def _installed(
    name: str, files: list[str], install: Callable[[Path], None], *, needs: tuple[str, ...], variant: str = ""
) -> Path:
    """The folder of a client whose driver consists of these files of `drivers/<name>`. Each variant has its own."""
    for program in needs:
        if shutil.which(program) is None:
            raise MissingError(f"{name} needs {program}, which is not on PATH")
    source = DRIVERS / name
    content = hashlib.sha256(b"".join((source / file).read_bytes() for file in files) + variant.encode())
    base = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kraft-clients")
    folder = base / f"{name}-{content.hexdigest()[:16]}"
    base.mkdir(parents=True, exist_ok=True)
    with (base / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            making = base / f"{name}.making"
            shutil.rmtree(making, ignore_errors=True)
            making.mkdir()
            for file in files:
                shutil.copy(source / file, making / file)
            install(making)
            making.rename(folder)
    return folder


def _run(command: list[str], folder: Path) -> None:
    try:
        ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=INSTALL_S)
    except subprocess.TimeoutExpired:
        raise MissingError(f"`{' '.join(command)}` took longer than {INSTALL_S} s") from None
    if ended.returncode != 0:
        last = (ended.stderr.strip() or ended.stdout.strip())[-500:]
        raise MissingError(f"`{' '.join(command)}` failed; does it reach its registry? {last}")
