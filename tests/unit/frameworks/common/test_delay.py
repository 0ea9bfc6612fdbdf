from frameworks.common.delay import Delay


def test_skipping_offers_relaxes_locality_from_host_to_rack_to_any():
    delay = Delay(1.0, 2.0)
    assert delay.allowed(100.0) == "host"
    assert delay.skipped(100.0) == 1.0
    assert delay.allowed(100.9) == "host"
    assert delay.allowed(101.0) == "rack"
    assert delay.skipped(101.0) == 2.0
    assert delay.allowed(103.0) == "any"
    assert delay.skipped(103.0) == 0.0


def test_locality_wait_does_not_start_until_an_offer_is_skipped():
    delay = Delay(1.0, 1.0)
    assert delay.allowed(1000.0) == "host"


def test_without_racks_locality_relaxes_from_host_directly_to_any():
    delay = Delay(1.0, 2.0)
    delay.skipped(0.0, racks=False)
    assert delay.allowed(0.9, racks=False) == "host"
    assert delay.allowed(1.0, racks=False) == "any"


def test_delay_scheduling_restarts_from_the_locality_level_of_the_last_launch():
    delay = Delay(1.0, 2.0)
    delay.launched("any")
    assert delay.allowed(0.0) == "any"
    delay.launched("rack")
    assert delay.allowed(0.0) == "rack"
    assert delay.skipped(0.0) == 2.0
    assert delay.allowed(2.0) == "any"
    delay.launched("host")
    assert delay.allowed(2.0) == "host"


def test_launch_resets_the_locality_wait():
    delay = Delay(1.0, 1.0)
    delay.skipped(0.0)
    delay.launched("host")
    assert delay.allowed(5.0) == "host"
    assert delay.skipped(5.0) == 1.0


def test_zero_locality_waits_allow_any_host_at_once():
    delay = Delay(0.0, 0.0)
    assert delay.allowed(0.0) == "any"
