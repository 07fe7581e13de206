"""The check of logins is charged for the work that it does."""

from raftsafe.node.rotations.login_watch import LoginWatch

from .canary_steps import NAME, PATH


async def test_check_of_a_small_secret_fits_in_a_low_rate_limit(make_api):
    async with make_api(admin_rate=25) as api:
        services = api.node.services
        vars(services)["logins"] = LoginWatch(services.store, services.decryptor)
        await api.put(NAME, generate={"password": "[a-z]{32}"}, overlap="1h", applier="payments/applier")
        for _ in range(5):
            assert "risks" in (await api.call("GET", f"{PATH}?risks=true")).json
