"""Templates in the job scheduler: what reaches running tasks, and what restarts or waits."""

import random

import pytest

from frameworks.jobs.core.spec import parse_job, templates
from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import HTTP, World, batch, service, system

pytestmark = pytest.mark.long

BACKENDS = {
    "path": "lb.cfg",
    "text": '{{ endpoints("web") | sort(attribute="address") | join(" ") }}',
    "on_change": "HUP",
}
DATABASE = {"env": "DB", "text": '{{ endpoint("db") }}'}


def analyze(job):
    return templates.analyze(job, parse_job(job).task.templates)


def addresses(world, name):
    return " ".join(
        sorted(f"{e['host']}:{e['port']}" for e in world.endpoints() if e["job"] == name)
    )


def rendered(world, name):
    return {each.rendered[0] for each in world.alive(name)}


def balanced(**options):
    world = World(**options)
    world.deploy(service(instances=2, **HTTP))
    world.deploy(service("lb", templates=[BACKENDS]))
    return world


def with_database(world, **fields):
    world.deploy(service("db", **HTTP))
    world.deploy(service(instances=3, templates=[DATABASE], **HTTP | fields))
    return world


def test_load_balancer_lists_only_serving_instances_throughout_an_update():
    world = balanced()
    [lb] = world.alive("lb")

    world.apply(service(command="v2", instances=2, **HTTP))
    for _ in range(300):
        world.run_for(0.2)
        serving = {f"{p.host.name}:{p.env['PORT']}" for p in world.alive("web") if p.serving}
        assert len(listed := set(lb.rendered[0].split())) >= 2
        assert listed <= serving

    assert world.commands("web") == ["v2", "v2"]
    assert world.launches("lb") == [lb]


def test_unchanged_endpoints_are_not_sent_again():
    world = balanced()
    [lb] = world.alive("lb")
    before = lb.refreshes

    world.apply(service(instances=2, labels={"a": "b"}, **HTTP))
    world.run_for(3600)

    assert lb.refreshes == before


def test_change_during_a_partition_arrives_afterwards():
    world = balanced(hosts=6)
    [lb] = world.alive("lb")
    lb.host.partition()
    world.apply(service(instances=3, **HTTP))
    world.run_for(10)
    assert len(lb.rendered[0].split()) == 2

    lb.host.heal()
    world.run_for(20)

    assert len(lb.rendered[0].split()) == 3


def test_failover_neither_empties_a_template_nor_restarts_its_task():
    world = with_database(World())
    world.deploy(service("lb", templates=[BACKENDS]))
    before, launches = rendered(world, "lb"), world.launches()

    world.fail_over()
    for _ in range(100):
        world.run_for(0.3)
        assert rendered(world, "lb") == before

    assert world.alive() == sorted(launches, key=lambda each: each.index)


@pytest.mark.parametrize(("update", "least"), [({}, 3), ({"surge": 0, "unavailable": 1}, 2)])
def test_changed_variable_restarts_instances_within_the_update_policy(update, least):
    world = with_database(World(), update=update)

    world.post("db", "restart")
    for _ in range(200):
        world.run_for(0.5)
        assert world.status()["ready"] >= least

    assert rendered(world, "web") == {addresses(world, "db")}
    assert len(world.launches("web")) == 6
    assert (world.status()["version"], world.status()["failures"]) == (1, 0)
    assert "template changed" in world.status()["ended"][0]["message"]


def test_system_job_is_restarted_for_a_changed_variable():
    world = World()
    world.deploy(service("db", **HTTP))
    world.deploy(system(templates=[DATABASE]))

    world.post("db", "restart")
    world.run_for(100)

    assert rendered(world, "logs") == {addresses(world, "db")}


def test_canary_that_awaits_promotion_follows_a_change_too():
    fields = {"update": {"canary": 1, "promote": "manual"}}
    world = with_database(World(), **fields)
    world.apply(service(command="v2", instances=3, templates=[DATABASE], **HTTP, **fields))
    world.run_for(30)

    world.post("db", "restart")
    world.run_for(200)

    assert world.commands("web") == ["v1", "v1", "v1", "v2"]
    assert rendered(world, "web") == {addresses(world, "db")}


def test_instances_keep_running_with_a_warning_while_their_endpoint_is_away():
    world = with_database(World(), update={"surge": 0, "unavailable": 1})
    before = world.alive("web")

    world.post("db", "stop")
    world.post("web", "restart")
    world.run_for(120)

    assert world.alive("web") == before
    assert (
        world.status()["warning"] == "instance 0 and 2 more: line 1: job 'db' has no ready endpoint"
    )
    world.post("db", "start")
    assert world.finish_update() == "complete"
    assert "warning" not in world.status()


@pytest.mark.parametrize("fields", [{}, {"gang": True}])
def test_batch_job_waits_for_its_endpoint_and_is_never_restarted(fields):
    world = World()
    reply = world.apply(batch(command="run_s=100", instances=2, templates=[DATABASE], **fields))
    world.run_for(7200)
    assert reply["warnings"] == ["templates[0]: job 'db' does not exist, so it has no endpoints"]
    assert "template 'DB': job 'db' does not exist" in world.wait_reason("work")

    world.deploy(service("db", **HTTP))
    assert rendered(world, "work") == {addresses(world, "db")}
    world.post("db", "restart")

    assert world.finish_run()["state"] == "succeeded"
    assert len(world.launches("work")) == 2


def test_job_can_list_its_own_peers():
    world = World()

    assert world.deploy(service(instances=3, templates=[BACKENDS], **HTTP)) == "complete"

    assert rendered(world, "web") == {addresses(world, "web")}


def test_deleted_readers_are_forgotten():
    world = balanced()

    world.delete("lb")
    world.until(lambda: world.names() == ["web"])

    assert world.shell.core.state.readers == {}


@pytest.mark.parametrize(
    ("template", "reason"),
    [
        ({"env": "X", "text": '{{ endpoint("web") }}', "on_change": "none"}, "would wait"),
        ({"env": "X", "text": '{{ endpoints("web") }}'}, "cause another restart"),
        ({"env": "X", "text": '{{ endpoints("db") }}'}, "cause another restart"),
    ],
)
def test_cycle_of_waits_or_restarts_is_refused(template, reason):
    world = with_database(World())

    with pytest.raises(InvalidValue, match=reason):
        world.apply(service("db", templates=[template], **HTTP))


@pytest.mark.parametrize("seed", range(8))
def test_templates_converge_after_random_faults(seed):
    world, chance = with_database(World(hosts=4, seed=seed)), random.Random(seed)
    world.deploy(service("lb", instances=2, templates=[BACKENDS]))
    faults = [
        lambda: world.post("db", "restart"),
        lambda: chance.choice(world.alive()).exit(1),
        lambda: chance.choice(world.alive()).host.reboot(down_s=5),
        lambda: world.shell.crash(1),
        world.fail_over,
    ]
    for _ in range(12):
        world.until(world.alive)
        chance.choice(faults)()
        world.run_for(chance.expovariate(0.1))

    world.run_for(400)

    assert world.status()["ready"] == len(world.alive("web")) == 3
    assert rendered(world, "web") == {addresses(world, "db")}
    assert rendered(world, "lb") == {addresses(world, "web")}


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"text": "a\n{% if %}"}, "templates[0]: 'f': line 2: Expected an expression"),
        ({"text": "\n\n{{ prots.http }}"}, "line 3: 'prots' is undefined; did you mean 'ports'?"),
        ({"text": "{{ PORT }}"}, "write env.PORT"),
        ({"text": "{{ [1] | random }}"}, "no filter is named 'random'"),
        ({"text": "{% include '/etc/passwd' %}"}, "cannot read other files"),
        ({"text": "{{ endpoints(env.JOB) }}"}, "write the name of the job in quotes"),
        ({"text": "{{ endpoints.web }}"}, "write the name of the job in quotes"),
        ({"text": "{{" + "(" * 500 + "}}"}, "more than 20 brackets"),
        ({"text": "{{" + "-" * 5000 + "1}}"}, "nested more than 60"),
        ({"text": "{{ 1" + "+1" * 5000 + "}}"}, "nested more than 60"),
        ({"text": "{{ " + "1" * 5000 + "}}"}, "too many digits"),
        ({"text": "x" * 70_000}, "at most 65536"),
        ({"text": "{{ ports.http }}"}, "line 1: the job's ports lack 'http'"),
        ({"text": "{{ secrets['keys'] }}"}, "secrets lack 'keys'; did you mean 'key'?"),
        ({"text": "{{ endpoint('db').prot }}"}, "no field 'prot'; did you mean 'port'?"),
        ({"text": "{% for e in endpoints('a') %}{{ e.ip }}{% endfor %}"}, "has no field 'ip'"),
        ({"path": "stdout"}, "is reserved for the agent"),
        ({"path": "data/f"}, "inside the volume only with an image"),
        ({"text": None}, "templates[0].text"),
        ({"path": "../f"}, "without '..'"),
        ({"path": "./key"}, "templates[0].path: 'key': is already set"),
        ({"env": "X"}, "either a path"),
        ({"path": None, "env": "A"}, "templates[0].env: 'A': is already set"),
        ({"path": None, "env": "MESOS_PY_JOB"}, "is set by the scheduler"),
        ({"path": None, "env": "X", "on_change": "HUP"}, "a signal cannot change a variable"),
        ({"on_change": "reload"}, "templates[0].on_change: 'reload'"),
        ({"on_change": "restart"}, "does not apply to a batch job"),
    ],
    ids=lambda each: str(each)[:30],
)
def test_invalid_template_is_refused_with_its_field_or_line(changes, message):
    template = {k: v for k, v in ({"path": "f", "text": "x"} | changes).items() if v is not None}

    with pytest.raises(InvalidValue) as caught:
        analyze(
            batch(
                templates=[template],
                env={"A": "1"},
                secret_files={"key": "k"},
                volume={"id": "v", "path": "data"},
            )
        )

    assert message in caught.value.message


def test_checking_a_template_evaluates_nothing():
    text = '{{ 9 ** (9 ** 99) }}{% for endpoint in endpoints("a") %}{{ endpoint }}{% endfor %}'

    [template] = analyze(service(templates=[{"path": "f", "text": text}]))

    assert (template.jobs, template.required) == ({"a"}, set())


@pytest.mark.parametrize(
    "text",
    [
        "{{ ports.x | default(1) }} {{ ports.items() | list }}",
        "{% if ports.x is defined %}{{ ports.x }}{% endif %}",
        "{% if 'x' in secrets %}{{ secrets.x }}{% endif %}",
        "{% set ports = {'x': 1} %}{{ ports.x }}",
    ],
)
def test_missing_port_or_secret_with_a_fallback_is_accepted(text):
    assert analyze(service(templates=[{"path": "f", "text": text}]))


def test_unknown_port_of_another_job_gives_a_warning():
    template = {"env": "X", "text": '{{ endpoint("web", "sql") }}'}

    reply = balanced().apply(service("app", templates=[template]))

    assert reply["warnings"] == ["templates[0]: job 'web' has no port 'sql'"]


@pytest.mark.parametrize(("path", "expected"), [("f", True), ("/etc/f", False)])
def test_command_in_an_image_starts_beside_a_relative_template(path, expected):
    job = service(image="app", templates=[{"path": path, "text": ""}])

    assert parse_job(job).task.starts_in_sandbox is expected


def test_new_leader_and_rollback_need_not_parse_stored_templates(monkeypatch):
    world = balanced()
    world.deploy(service("lb", "v2"))
    monkeypatch.delattr(templates, "_references")

    world.fail_over()
    world.post("lb", "rollback")
    world.post("lb", "scale", instances=2)
    world.post("lb", "restart")
    world.post("web", "restart")
    world.run_for(200)

    assert rendered(world, "lb") == {addresses(world, "web")}


def test_api_refuses_a_syntax_error():
    with pytest.raises(InvalidValue, match="line 1"):
        World(0).apply(service(templates=[{"path": "f", "text": "{{"}]))


def dry_run(text, kind=service):
    job = kind(env={"MODE": "a"}, templates=[{"path": "f", "text": text}])
    return World().apply(job, dry_run=True)["warnings"]


@pytest.mark.parametrize("text", ["{{ env.MDOE }}", "{% if env['MDOE'] %}{% endif %}"])
def test_mistyped_variable_fails_the_dry_run(text):
    with pytest.raises(
        InvalidValue, match="line 1: the job's env lacks 'MDOE'; did you mean 'MODE'"
    ):
        dry_run(text)


@pytest.mark.parametrize(
    ("text", "kind"),
    [("{% if index > 9 %}{{ env.X }}{% endif %}", service), ("{{ env.X }}", batch)],
)
def test_unknown_variable_that_may_not_fail_is_a_warning(text, kind):
    assert dry_run(text, kind) == ["templates[0]: 'f': line 1: the job's env lacks 'X'"]


def test_provided_and_guarded_variables_pass_the_dry_run():
    provided = "{{ env.MODE ~ env.HOST ~ env.PATH ~ env.MESOS_SANDBOX }}"
    assert dry_run(provided + "{{ env.A | default(1) }}{{ env.B if env.get('B') else 2 }}") == []


def test_every_variable_of_a_running_task_passes_the_dry_run():
    world = World()
    world.deploy(service(**HTTP))
    [task] = world.alive()
    text = "".join("{{ env." + name + " }}" for name in task.env | task.spec.environment)

    assert world.apply(service(templates=[{"path": "f", "text": text}], **HTTP))["warnings"] == []
