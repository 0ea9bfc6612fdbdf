"""Build and compare job versions, without exposing secrets in diffs or errors."""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from frameworks.common import job_fields
from frameworks.jobs.core.control.dependencies import find_parent, gates_of
from frameworks.jobs.core.spec import JobSpec, templates
from frameworks.jobs.core.spec.files import DIGEST_FIELD, has_files
from frameworks.jobs.core.spec.job import BATCH, SERVICE, parse_job, parse_role
from frameworks.jobs.core.spec.volume import role_for
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import encode
from frameworks.jobs.protocol import FieldWarning
from mesos_py.base.ids import check_user_name
from mesos_py.builders.secrets import secret_variable
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.resources.default_size import default_size

MAX_DEFINITION_BYTES: Final = 64 * 1024
# Submissions get a higher limit, because they may include a script and the user's shell
# environment, and usually store only one version.
MAX_SUBMISSION_BYTES: Final = 256 * 1024


def version_from(
    body: Mapping[str, Any],
    spec: JobSpec,
    job: Job | None,
    author: str | None,
    default_user: str,
    max_bytes: int = MAX_DEFINITION_BYTES,
) -> Version:
    """Build the job version that an apply request describes.

    If the job has no owner yet, `author` becomes its owner.
    """
    old = job.current if job is not None else None
    owner = old.owner if old is not None and old.owner is not None else author
    defaults = _defaults(body, old, author)
    role = spec.role or parse_role("defaults.role", defaults.get("role") or "*")
    role = role_for(spec.task.volumes, role)
    user = spec.task.user or fields.name("defaults.user", defaults.get("user") or default_user)
    secrets = body.get("secrets", {})
    if not isinstance(secrets, dict) or secrets.keys() - {"env", "files", "registry_config"}:
        raise InvalidValue("secrets", "***", "must be a table with env, files and registry_config")
    version = Version(0, 0, body["job"], owner, role, check_user_name(user))
    version.secret_env = _secrets("env", secrets, spec.task.secret_env, (old or version).secret_env)
    version.secret_files = _secrets(
        "files", secrets, spec.task.secret_files, (old or version).secret_files
    )
    version.registry_config = _registry_config(secrets, spec, (old or version).registry_config)
    unchanged = old.annotations if old is not None and old.document == version.document else {}
    version.annotations = body.get("annotations", unchanged)
    version.template_jobs = tuple(
        {name: name in each.required for name in sorted(each.jobs)}
        for each in templates.analyze(version.document, spec.task.templates)
    )
    _check_contents(version, max_bytes)
    _check_files(body, version, job)
    if job is not None:
        same = (each for each in reversed(job.versions.values()) if each.runs_like(version))
        version.revision = next((each.revision for each in same), 0)
    return version


def sized(
    s: State, body: Mapping[str, Any], document: dict[str, Any], spec: JobSpec, job: Job | None
) -> tuple[dict[str, Any], JobSpec]:
    """Add the default `mem` to a definition, and the default `cpus` if it asks for GPUs.

    The defaults follow the cluster, but an unchanged file must restart nothing. So a job keeps its
    amounts until its tasks change for another reason, and a job with GPUs until `gpus` changes.
    """
    gpus = job_fields.gpu_request(document)
    omitted = [n for n in (("cpus", "mem") if gpus.number else ("mem",)) if n not in document]
    if not omitted:
        return document, spec
    if job is not None:
        old = job.current.document
        kept = document | {name: old[name] for name in omitted if name in old}
        kept_spec = parse_job(kept)
        if kept_spec.task == job.spec.task or (gpus.number and old.get("gpus") == kept["gpus"]):
            return kept, kept_spec
    role = spec.role or (job.current.role if job else _defaults(body, None, None).get("role"))
    amounts = default_size(s.size_bounds, role or "*", document.get("cpus"), gpus)
    added = {n: amounts[n] for n in omitted if gpus.number or amounts[n] != job_fields.AMOUNTS[n]}
    return document | added, parse_job(document | added) if added else spec


def counted(
    body: Mapping[str, Any], document: dict[str, Any], spec: JobSpec, job: Job | None
) -> tuple[dict[str, Any], JobSpec]:
    """Keep a service's instance count if the request asks for that, or if `instances` is absent."""
    is_asked = fields.boolean("keep_instances", body.get("keep_instances", False))
    if job is None or job.type != SERVICE:
        return document, spec
    count = job.spec.instances
    # By default, an apply starts a service that was scaled to zero, as it starts a stopped service.
    is_implied = "instances" not in document and count > 0
    if count == spec.instances or not (is_asked or is_implied):
        return document, spec
    document = document | {"instances": count}
    try:
        return document, parse_job(document)
    except InvalidValue as error:
        reason = f"{error.reason} (the service keeps its {count} instances)"
        raise InvalidValue(error.field, error.value, reason) from None


def _defaults(body: Mapping[str, Any], old: Version | None, author: str | None) -> dict[str, Any]:
    """Return the role and user to use if the job file omits them.

    A job keeps its current role and user, so that the result does not depend on who applies the
    file. The submitter's defaults apply only if the job is new or gets its first owner, or if the
    owner removes the field.
    """
    given = fields.table("defaults", body.get("defaults", {}), ("role", "user"))
    # `restores` holds an earlier version that is being restored. Only the Marathon API sets it.
    if (restored := body.get("restores")) is not None:
        return {"role": restored.role, "user": restored.user}
    if old is None or (given and old.owner is None and author is not None):
        return given
    kept = {"role": old.role, "user": old.user}
    if not given or old.owner != author:
        return kept
    return {key: given.get(key) if key in old.document else kept[key] for key in kept}


def _secrets(
    kind: str, secrets: Mapping[str, object], names: Collection[str], stored: dict[str, str]
) -> dict[str, str]:
    given = secrets.get(kind, {})
    if not isinstance(given, dict) or not all(isinstance(each, str) for each in given.values()):
        raise InvalidValue(f"secrets.{kind}", "***", "must be a table of strings")
    if unknown := given.keys() - set(names):
        raise InvalidValue(f"secrets.{kind}", min(unknown), f"is not in secret_{kind}")
    values = {**stored, **given}
    if missing := set(names) - values.keys():
        raise InvalidValue(f"secret_{kind}", min(missing), "has no value, and none is stored")
    return {name: values[name] for name in names}


def _registry_config(secrets: Mapping[str, object], spec: JobSpec, stored: str) -> str:
    given = secrets.get("registry_config")
    if not spec.task.has_registry_config:
        if given is not None:
            raise InvalidValue("secrets.registry_config", "***", "needs registry_config in the job")
        return ""
    if given is None:
        if not stored:
            raise InvalidValue("registry_config", "***", "has no value, and none is stored")
        return stored
    try:
        config = json.loads(given) if isinstance(given, str) else None
    except ValueError, RecursionError:
        config = None
    auths = config.get("auths") if isinstance(config, dict) else None
    if not isinstance(auths, dict) or not any(auths.values()):
        reason = 'must be JSON with credentials under "auths"; credential helpers are not supported'
        raise InvalidValue("registry_config", "***", reason)
    # Store only "auths", so that a change to other Docker settings does not restart the job.
    return json.dumps({"auths": auths}, sort_keys=True)


def _check_files(body: Mapping[str, Any], version: Version, job: Job | None) -> None:
    """Reject a job whose tasks could not fetch its uploaded files.

    An upload belongs to one Unix user, which must be the user that the tasks run as.
    """
    if not has_files(version.document):
        fields.refuse(body, ("files_user",), "applies only to a job with files")
        return
    if (digest := version.document.get(DIGEST_FIELD)) is None:
        reason = f"needs {DIGEST_FIELD}; `mesos-py job apply` sends the files and sets that field"
        key = "files" if version.document.get("files") else "project"
        raise InvalidValue(key, version.document[key], reason)
    stored = job.versions.values() if job is not None else ()
    users = [body.get("files_user"), *(each.user for each in stored if digest in each.uploads)]
    if version.user not in users and not body.get("dry_run"):
        reason = f"the files were not sent for user {version.user!r}; use `mesos-py job apply`"
        raise InvalidValue(DIGEST_FIELD, digest, reason)


def _check_contents(version: Version, limit: int) -> None:
    for name, value in version.secret_env.items():
        secret_variable(name, value)
    for path, data in version.secret_files.items():
        try:
            b64decode(data, validate=True)
        except ValueError:
            raise InvalidValue(f"secrets.files.{path}", "***", "must be base64") from None
    if (size := len(encode(version))) > limit:
        text = f"job: {size} bytes: a definition with its secrets may have at most {limit}"
        text += ", including any batch script and environment in encoded form"
        raise TooLarge(text, field="job", value=size, limit=limit)


def check_after(s: State, version: Version, pending: Iterable[Version] = ()) -> list[str]:
    """Validate the job's dependencies in `after`, and return warnings about missing jobs.

    Also sets `version.gates`.
    """
    spec = version.spec
    warnings: list[str] = []
    planned = {each.spec.name: each for each in pending}
    for name in (each for each in spec.after if each not in planned):
        parent = find_parent(s, version, name)
        if parent is None:
            text = f"after: job {name!r} does not exist, so this job waits for it"
            warnings.append(FieldWarning(text, "after"))
        elif spec.schedule and parent.type == BATCH:
            reason = "is a batch job, but a job with a schedule can wait only for services"
            raise InvalidValue("after", name, reason)
    version.gates = gates_of(s, version)
    queue, seen = [(version, "")], set()
    for child, origin in queue:
        for name in child.spec.after:
            if naming.will_refer(s, child, name, version):
                raise InvalidValue("after", origin or name, f"forms a cycle with {spec.name!r}")
            parent = naming.referent(s, child, name)
            if (each := planned.get(name, parent.current if parent else None)) and each not in seen:
                seen.add(each)
                queue.append((each, origin or name))
    return warnings


def diff(old: Version | None, new: Version) -> list[dict[str, object]]:
    """List the fields that differ between two versions of a job."""
    before, after = {} if old is None else _flatten(old), _flatten(new)
    changes: list[dict[str, object]] = [
        {"field": key, "old": before.get(key), "new": after.get(key)}
        for key in after | before
        if before.get(key) != after.get(key)
    ]
    for change in changes:
        if change["field"] == DIGEST_FIELD:
            # Each upload belongs to a Unix user, which a client must know to download and compare
            # the archives.
            change.update(old_user=before.get("user"), new_user=new.user)
    for kind in ("secret_env", "secret_files") if old is not None else ():
        for name, value in getattr(new, kind).items():
            if getattr(old, kind).get(name, value) != value:
                changes.append({"field": f"{kind}.{name}", "old": "***", "new": "*** (changed)"})
    if old and new.registry_config and old.registry_config not in ("", new.registry_config):
        changes.append({"field": "registry_config.auths", "old": "***", "new": "*** (changed)"})
    return changes


def _flatten(version: Version) -> dict[str, object]:
    flat: dict[str, object] = {}
    for key, value in version.document.items():
        if isinstance(value, dict):
            flat |= {f"{key}.{inner}": each for inner, each in value.items()}
        else:
            flat[key] = value
    return flat | {"role": version.role, "user": version.user, "owner": version.owner}
