"""Apply commands about the settings of groups to an image."""

from msgspec import structs

from metadata.answers import Done
from metadata.applying.apply_result import ApplyResult
from metadata.commands import AlterGroupConfigs
from metadata.delta import NOTHING, Delta
from metadata.group_configs import GROUPS_MAX
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError


def alter_configs(image: Image, index: int, command: AlterGroupConfigs) -> ApplyResult:
    before = image.group_configs.get(command.group_id, {})
    configs = {name: value for name, value in before.items() if name not in command.deleted_configs}
    configs.update(command.set_configs)
    if configs == before:
        return ApplyResult(image, NOTHING, Done(index=index))
    if not before and len(image.group_configs) >= GROUPS_MAX:
        raise RefusedError(
            ErrorCode.POLICY_VIOLATION, f"{GROUPS_MAX} groups have settings: delete those of a group that is not used"
        )
    groups = {**image.group_configs, command.group_id: configs}
    if not configs:
        del groups[command.group_id]
    delta = Delta(changed_group_configs=frozenset((command.group_id,)))
    return ApplyResult(structs.replace(image, group_configs=groups), delta, Done(index=index))
