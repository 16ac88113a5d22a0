"""Good and broken releases of real Next.js, Django and Vite applications."""

import pytest
from launcher import eventually


@pytest.mark.parametrize("app", ["next", "vite"])
def test_a_good_release_completes_and_old_tabs_keep_working(site):
    browser = site.browser
    tabs = [browser.new_tab("v1") for _ in range(2)]
    site.visit("/", "/stock", "/account")
    site.start("v2")
    site.wait_for("running")

    # A newer sibling moves the browser's cookie to v2.
    eventually(lambda: site.rollout()["share"], 100)
    sibling = browser.new_tab("v2")
    assert browser.submit_in(tabs[0]) == "ordered from v1"
    assert browser.submit_in(sibling) == "ordered from v2"

    site.wait_for("done")
    assert browser.submit_in(tabs[1]) == "ordered from v1"
    assert browser.visit_as_new_user() == "ordered from v2"


@pytest.mark.parametrize(
    ("app", "change", "reason"),
    [
        pytest.param("next", {"build": "lost-scripts"}, "could not load /_next/static/", id="next-lost-scripts"),
        pytest.param("next", {"defect": "component"}, "React server error", id="next-suspense"),
        pytest.param("vite", {"build": "wrong-base"}, "could not load /shop/assets/", id="vite-wrong-base"),
        pytest.param("vite", {"build": "lost-scripts"}, "HTML instead of a script", id="vite-lost-scripts"),
        pytest.param("django", {"defect": "pages"}, "returned 500", id="django-behind-redirect"),
    ],
)
def test_checks_roll_a_broken_release_back_before_it_gets_traffic(site, change, reason):
    site.visit("/", "/stock", "/account")
    site.start("v2", **change)
    assert site.wait_for("rolled_back", reason)["step"] == 0
    assert site.browser.open() == "v1"


@pytest.mark.parametrize("app", ["django"])
def test_users_log_in_throughout_a_good_release(site):
    def log_in():
        assert site.browser.visit_as_new_user() == "welcome"

    site.start("v2")
    site.wait_for("done", traffic=log_in)
    assert site.browser.open() == "v2"


@pytest.mark.parametrize("app", ["django"])
def test_logins_that_return_the_form_hold_the_release_until_accepted(site):
    browser = site.browser
    site.start("v2", defect="passwords")
    rollout = site.wait_for("blocked", "rollout accept", traffic=browser.visit_as_new_user)
    assert "POST /login" in rollout["reason"]

    def visit_and_accept():
        browser.visit_as_new_user()
        # Nobody is logged in, so the home page always redirects. With enough visits, that is a second change.
        if "responds differently to GET /;" in site.rollout()["reason"]:
            site.cluster.ctl("rollout", "accept", "web")

    assert "POST /login" in site.cluster.ctl("rollout", "accept", "web")
    site.wait_for("done", traffic=visit_and_accept)


@pytest.mark.parametrize("app", ["next"])
def test_a_failing_server_action_is_rolled_back(site):
    browser = site.browser
    site.start("v2", defect="action")
    site.wait_for("rolled_back", "returned 500", traffic=browser.visit_as_new_user)
    eventually(browser.visit_as_new_user, "ordered from v1")
