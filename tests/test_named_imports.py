"""The copy of the sources that `scripts/check` reads has an import for every name in a table of strings."""

from scripts.named_imports import write_copy


def test_commands_subcommands_tools_and_handlers_become_imports_with_a_type(tmp_path):
    write_copy(tmp_path)
    for file, annotation, module, name in (
        ("cli/main.py", "click.Command", "cli.up", "up"),
        ("cli/group.py", "click.Command", "cli.jobs.retry", "retry"),
        ("cli/kafka_tools/shims.py", "click.Command", "cli.kafka_tools.topics", "kafka_topics"),
        ("api/kafka/registry.py", "ServedApi", "api.kafka.groups.heartbeat", "handle"),
    ):
        assert (
            f"-> {annotation}:\n    from {module} import {name}\n    return {name}\n" in (tmp_path / file).read_text()
        )
