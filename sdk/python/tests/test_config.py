"""The configuration of a real cluster."""

import contextlib
import copy
import enum
import json
import pickle
import uuid

import pytest
from conftest import LIMIT, TOKEN
from launcher import eventually

from kengerkit import KengerClient, KengerKitError, ValidationError

pytestmark = pytest.mark.xdist_group("config")

FIRST_VALUES = {"str": "text", "int": 1, "float": 1.5, "bool": True, "json": {"a": 1}}


class Level(enum.IntEnum):
    HIGH = 3


def connect(cluster, token=TOKEN):
    return KengerClient(cluster.urls, token, LIMIT, cache_dir="off").config


def stored(config, key):
    """Compares as text, because in Python `1 == 1.0 == True`."""
    entry = config.get_detail(key)
    return entry["value_type"], repr(entry["value"])


@pytest.fixture
def config(cluster):
    return connect(cluster)


@pytest.fixture
def key():
    return f"shop.{uuid.uuid4()}"


@pytest.mark.parametrize(
    ("value_type", "value", "expected"),
    [
        ("bool", False, False),
        ("int", 0, 0),
        ("int", -(2**63), -(2**63)),
        ("int", Level.HIGH, 3),
        ("int", "40", 40),
        ("int", 40.0, 40),
        ("float", "2.5", 2.5),
        ("float", 0.25, 0.25),
        ("float", 2, 2.0),
        ("json", {"b": [None]}, {"b": [None]}),
        ("json", (1, 2), [1, 2]),
        ("json", False, False),
        ("json", 5, 5),
        ("json", None, None),
    ],
)
def test_an_entry_keeps_a_type_that_the_value_fits(config, key, value_type, value, expected):
    config.set(key, FIRST_VALUES[value_type], value_type, "the purpose")
    entry = config.set_or_update(key, value)
    assert stored(config, key) == (value_type, repr(expected))
    assert entry["description"] == "the purpose"
    assert config.set_or_update(key, value, description="another")["description"] == "another"


@pytest.mark.parametrize(
    ("value_type", "arguments", "expected"),
    [
        (None, [False, "str"], "false"),
        (None, [5], "5"),
        ("str", [5], "5"),
        ("json", ["text"], "text"),
        ("int", [2.5, "str"], "2.5"),
        ("bool", [False, "str"], "false"),
    ],
)
def test_any_other_value_becomes_a_string_as_in_0_2_1(config, key, value_type, arguments, expected):
    if value_type:
        config.set(key, FIRST_VALUES[value_type], value_type)
    config.set_or_update(key, *arguments)
    assert stored(config, key) == ("str", repr(expected))


@pytest.mark.parametrize("write", ["set", "set_or_update"])
@pytest.mark.parametrize("value", [False, True])
def test_the_bool_of_a_new_key_is_a_bool(config, key, write, value):
    getattr(config, write)(key, value)
    assert stored(config, key) == ("bool", repr(value))


@pytest.mark.parametrize(
    ("value_type", "value"),
    [
        *[("bool", value) for value in (0, 1, 0.0, None, "false", "", [])],
        ("str", False),
        ("int", False),
        ("float", True),
    ],
)
def test_no_entry_changes_from_or_to_a_bool_unless_the_type_is_named(config, key, value_type, value):
    config.set(key, FIRST_VALUES[value_type], value_type)
    with pytest.raises(ValidationError, match=f"has the type {value_type}.*value_type"):
        config.set_or_update(key, value)
    assert config.get(key) == FIRST_VALUES[value_type]

    config.set_or_update(key, False, "bool")
    assert config.get(key) is False


def test_an_update_does_not_turn_a_bool_into_a_string(config, key):
    entry = config.set(key, "text")
    for update, name in (config.update, entry["id"]), (config.update_by_key, key):
        with pytest.raises(ValidationError, match="has the type str"):
            update(name, False)
        assert update(name, False, "str")["value"] == "false"

    config.update_by_key(key, True, "bool")
    assert config.update(entry["id"], False)["value"] is False
    assert config.update_by_key(key, "true")["value"] is True


def test_a_named_type_replaces_the_stored_one(config, key):
    config.set(key, 1, "int")
    config.set_or_update(key, 2, "float")
    assert stored(config, key) == ("float", "2.0")


@pytest.mark.parametrize(
    ("value_type", "value"),
    [*[("int", value) for value in (2.5, "2.5", "many", 2**63, None, [2])], ("float", 2**53 + 1), ("float", "")],
)
def test_a_number_does_not_become_another_type(config, key, value_type, value):
    config.set(key, FIRST_VALUES[value_type], value_type)
    for write in (lambda: config.set_or_update(key, value), lambda: config.batch({key: value})):
        with pytest.raises(ValidationError):
            write()
    assert stored(config, key) == (value_type, repr(FIRST_VALUES[value_type]))


def interrupt(config, interruptions):
    """Calls one of the functions after each lookup of `config`."""
    get_detail = config.get_detail

    def interrupted(key):
        detail = get_detail(key)
        next(interruptions, lambda: None)()
        return detail

    config.get_detail = interrupted


@pytest.mark.parametrize(
    ("before", "meanwhile", "expected"),
    [
        ("json", "bool", ("bool", "False")),
        ("bool", "json", ("json", "False")),
        (None, "bool", ("bool", "False")),
        ("json", None, ("bool", "False")),
    ],
)
def test_the_type_is_that_after_a_concurrent_change(cluster, config, key, before, meanwhile, expected):
    other = connect(cluster)

    def change(value_type):
        other.set_or_update(key, FIRST_VALUES[value_type], value_type) if value_type else other.delete_by_key(key)

    if before:
        change(before)
    interrupt(config, iter([lambda: change(meanwhile)]))
    config.set_or_update(key, False)
    assert stored(other, key) == expected


def test_an_entry_that_changes_all_the_time_is_set(cluster, config, key):
    other = connect(cluster)
    other.set(key, 0, "int")
    interrupt(config, (lambda count=count: other.update_by_key(key, count) for count in range(1, 100)))
    config.set_or_update(key, -1)
    assert stored(other, key) == ("int", "-1")


def test_the_type_is_kept_with_a_token_for_a_prefix(cluster, config, key):
    config.set(key, True, "bool")
    reader = connect(cluster, cluster.token("type-reader", "read", "--read-config", "shop."))
    with pytest.raises(KengerKitError, match="may not write"):
        reader.set_or_update(key, False)

    connect(cluster, cluster.token("type-writer", "read", "--write-config", "shop.")).set_or_update(key, False)
    assert stored(config, key) == ("bool", "False")


@pytest.fixture(scope="module")
def shop(cluster):
    """A client whose token covers `shop.` and `pay.`."""
    return connect(cluster, cluster.token("shop", "read", "--write-config", "shop.", "--read-config", "pay."))


def watched(config, prefix, read):
    with contextlib.closing(config.watch(prefix)) as watch:
        return read(watch.wait())


READS = {
    "get": lambda config, key: config.get(key),
    "get_detail": lambda config, key: config.get_detail(key),
    "search": lambda config, key: config.search(key)["items"] or None,
    "watch everything": lambda config, key: watched(config, "", lambda watch: watch.get(key)),
    "watch the key": lambda config, key: watched(config, key, lambda watch: watch.values or None),
    "values": lambda config, key: watched(config, "", lambda watch: watch.values.get(key)),
    "in values": lambda config, key: watched(config, "", lambda watch: key in watch.values or None),
    "update": lambda config, key: watched(config, "", lambda watch: next(iter(watch)).values.get(key)),
}


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("read", READS)
def test_a_key_that_the_token_does_not_cover_raises(config, shop, read, exists):
    key = f"common.{uuid.uuid4()}"
    if exists:
        config.set(key, 5, "int")

    with pytest.raises(KengerKitError, match=rf"does not cover .*{key}.* only pay\.\*, shop\.\*") as raised:
        READS[read](shop, key)
    assert (raised.value.code, raised.value.error) == (403, "permission_denied")


def test_a_key_raises_although_a_covered_one_contains_it(config, shop, key):
    config.set(key, "text")
    part = key.removeprefix("shop.")
    assert shop.search(part)["total"] == 1
    with pytest.raises(KengerKitError, match="does not cover"):
        shop.get(part)


@pytest.mark.parametrize("read", READS)
def test_covered_keys_are_read_in_silence(cluster, config, shop, caplog, key, read):
    everything = connect(cluster, cluster.token(f"all-{uuid.uuid4()}", "read", "--read-config", "*"))
    assert [READS[read](client, key) for client in (config, shop, everything)] == [None] * 3
    assert READS[read](config, "common.missing") is READS[read](everything, "common.missing") is None

    config.set(key, "text")
    assert READS[read](shop, key)
    assert shop.list()["items"]
    assert caplog.messages == []


@pytest.mark.parametrize("prefix", ["", "sho", "shop."])
def test_a_watch_has_the_covered_part_of_its_prefix(config, shop, key, prefix):
    config.set(key, "text")
    values = watched(shop, prefix, lambda watch: watch.values)
    assert values[key] == "text"
    assert json.loads(json.dumps(values)) == pickle.loads(pickle.dumps(values)) == copy.deepcopy(values) == values
    with pytest.raises(KeyError):
        values["shop.missing"]
    with pytest.raises(KeyError if prefix == "shop." else KengerKitError):
        values["show.missing"]
    with pytest.raises(KeyError if prefix == "shop." else KengerKitError):
        values.copy()["show.missing"]


def test_a_key_outside_the_prefix_of_a_watch_raises(config):
    with pytest.raises(ValueError, match=r"start with 'shop\.', and 'limit' does not"):
        watched(config, "shop.", lambda watch: watch.get("limit", 100))


def test_no_prefix_covers_the_admin_tokens(cluster):
    with pytest.raises(KengerKitError, match="does not cover"):
        connect(cluster, cluster.token("everything", "read", "--read-config", "*")).get("api_tokens")


def test_a_change_of_such_a_key_does_not_claim_that_it_is_missing(config, shop):
    config.set("common.limit", 5, "int")
    for change in lambda key: shop.update_by_key(key, 6), shop.delete_by_key:
        for key in "common.limit", "common.missing":
            with pytest.raises(KengerKitError, match="does not cover"):
                change(key)
        with pytest.raises(ValidationError, match="there is no"):
            change("shop.missing")


def test_a_watch_gets_the_keys_of_a_new_token(cluster, config, tmp_path):
    config.set("rotated.limit", 5, "int")
    file = tmp_path / "token"
    file.write_text(cluster.token("narrow", "read", "--read-config", "shop."))

    updates = []
    client = KengerClient(cluster.urls, timeout=LIMIT, token_file=file)

    with contextlib.closing(client.config.watch("rotated.", updates.append)) as watch:
        with pytest.raises(KengerKitError, match="does not cover"):
            watch.wait()
        file.write_text(cluster.token("wide", "read", "--read-config", "shop.", "--read-config", "rotated."))
        assert eventually(lambda: updates)[0].values == watch.values == {"rotated.limit": 5}

        # As after a revocation, the watch keeps its values, and keeps saying that they may be old.
        file.write_text(cluster.token("narrow-again", "read", "--read-config", "shop."))
        cluster.ctl("token", "revoke", "wide")
        errors = set()
        eventually(lambda: "does not cover" in str(watch.error) and (errors.add(watch.error) or len(errors) > 2))
        assert [update.values for update in updates] == [watch.values] == [{"rotated.limit": 5}]


@pytest.mark.parametrize(
    "number", [10**24, 2**64, 2**64 + 1, -(2**63) - 1, -(10**19), 10**400], ids=lambda n: str(n)[:25]
)
def test_a_wide_integer_is_stored_exactly_or_rejected(config, key, number):
    entry = config.set(key, number)
    assert entry["value"] == str(number)
    assert config.set_or_update(key, number * 2)["value"] == str(number * 2)
    assert config.update_by_key(key, number * 4)["value"] == str(number * 4)
    assert config.update(entry["id"], number)["value"] == str(number)

    config.update_by_key(key, [], "json")
    for arguments in [(number,), (number, "int"), (number, "json"), ({"a": [1, (number,)]},)]:
        for write in (config.set_or_update, config.update_by_key):
            with pytest.raises(ValidationError, match="more than 64 bits"):
                write(key, *arguments)
    assert config.get(key) == []


def test_an_integer_is_rounded_only_if_float_is_named(config, key):
    entry = config.set(key, 10**24, "float")
    assert entry["value"] == 1e24
    for number in (10**24, 2**53 + 1):
        with pytest.raises(ValidationError, match="too many digits"):
            config.update_by_key(key, number)
        with pytest.raises(ValidationError, match="too many digits"):
            config.update(entry["id"], number)
    assert config.update_by_key(key, 2**64)["value"] == 2**64


def test_integers_of_64_bits_and_large_floats_are_accepted(config, key):
    value = [2**64 - 1, -(2**63), 1e24, str(10**24)]
    entry = config.set(key, value, "json")
    assert stored(config, key) == ("json", repr(value))
    config.update_by_key(key, 1, "int")
    assert config.update(entry["id"], 2**63 - 1)["value"] == 2**63 - 1


def test_a_batch_keeps_the_types_of_its_values_and_has_conditions(config, key):
    values = {f"{key}.{kind}": value for kind, value in FIRST_VALUES.items()}
    done = config.batch(values | {key: 2}, value_types={key: "float"}, if_revision={key: 0})
    assert [stored(config, name) for name in values] == [(kind, repr(value)) for kind, value in FIRST_VALUES.items()]
    assert stored(config, key) == ("float", "2.0")

    config.batch({f"{key}.float": 3})
    assert stored(config, f"{key}.float") == ("float", "3.0")
    with pytest.raises(ValidationError, match="has the type bool"):
        config.batch({f"{key}.bool": "false"})
    with pytest.raises(KengerKitError) as raised:
        config.batch({f"{key}.int": 5}, delete=[key], if_revision={key: done["revision"] - 1})
    assert (raised.value.error, config.get(f"{key}.int")) == ("revision_mismatch", 1)
    with pytest.raises(ValueError, match="does not write"):
        config.batch({key: 3}, if_revision={"other": 0})
    with pytest.raises(TypeError, match="for each key"):
        config.batch({key: 3}, if_revision=0)
    with pytest.raises(ValidationError, match="64 bits"):
        config.batch({f"{key}.json": [10**24 + 1]})

    assert config.batch(delete=[key, f"{key}.missing"], if_revision={key: done["revision"]})["changed"] == [key]


def test_no_callback_sees_half_of_a_batch(config, key):
    pair = [f"{key}.user", f"{key}.password"]
    updates = []
    with contextlib.closing(config.watch(f"{key}.", updates.append)) as watch:
        eventually(lambda: updates)
        for number in range(10):
            config.batch(dict.fromkeys(pair, number))
        eventually(lambda: watch.values == updates[-1].values == dict.fromkeys(pair, 9))
    assert all(update.changed == set(pair) and len(set(update.values.values())) == 1 for update in updates[1:])


def test_a_secret_is_delivered_and_keeps_its_mark(config, key):
    assert config.set(key, "a", secret=True)["secret"]
    config.set_or_update(key, "b")
    config.batch({key: "c"})
    assert (config.get(key), config.get_detail(key)["secret"]) == ("c", True)

    for write in (config.update_by_key, config.set_or_update, lambda key, it, **mark: config.batch({key: it}, **mark)):
        for is_secret in (False, True):
            write(key, "d", secret=is_secret)
            assert config.get_detail(key).get("secret", False) == is_secret
