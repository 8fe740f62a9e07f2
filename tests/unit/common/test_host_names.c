/* Tests the lookup, conflicts and lists of the HTTPS gateway's host names. */
#include "tests/lib/test.h"

#include "common/host_names.h"

static struct kl_host_names with_microsoft(const char *domain)
{
    struct kl_host_names names = {.domain = ""};

    (void)snprintf(names.domain, sizeof names.domain, "%s", domain);
    kl_host_names_add_microsoft(&names);
    return names;
}

TEST(host_names, finds_whole_names_only)
{
    static const char *const unknown[] = {"",
                                          "kv.test",
                                          "login.kv.tes",
                                          "login.kv.test.example",
                                          "xlogin.windows.net",
                                          "a.vault.azure.net",
                                          "login.microsoftonline.com,login.windows.net"};
    const struct kl_host_names names = with_microsoft("kv.test");
    const struct kl_host_names without_https = with_microsoft("");
    struct kl_host host;

    CHECK(kl_host_find(&names, kl_bytes_str("LOGIN.windows.net"), &host));
    CHECK(host.front == KL_FRONT_LOGIN && host.is_alias);
    CHECK_STR(host.name, "login.windows.net");
    CHECK(kl_host_find(&names, kl_bytes_str("graph.kv.test"), &host));
    CHECK(host.front == KL_FRONT_GRAPH && !host.is_alias);
    for (size_t i = 0; i < sizeof unknown / sizeof unknown[0]; i++) {
        CHECK(!kl_host_find(&names, kl_bytes_str(unknown[i]), &host));
    }
    CHECK(!kl_host_find(&without_https, kl_bytes_str("login."), &host));
}

TEST(host_names, finds_the_host_of_a_url)
{
    const struct kl_host_names names = with_microsoft("kv.test");
    struct kl_host host;

    CHECK_STR(kl_host_find_url(&names, "https://login.kv.test:8443/adfs", &host), "/adfs");
    CHECK_STR(kl_host_find_url(&names, "https://vault.azure.net", &host), "");
    CHECK_STR(kl_host_find_url(&names, "https://login.kv.test:1@a.example/", &host), "@a.example/");
    CHECK(kl_host_find_url(&names, "https://login.kv.test@a.example/", &host) == NULL);
    CHECK(kl_host_find_url(&names, "http://login.kv.test/", &host) == NULL);
}

TEST(host_names, prefers_the_first_alias)
{
    struct kl_host_names names = with_microsoft("kv.test");
    struct kl_host host = kl_host_of(&names, KL_FRONT_MANAGEMENT, true);

    CHECK_STR(host.name, "management.azure.com");
    names.aliases[KL_FRONT_MANAGEMENT][0] = '\0';
    host = kl_host_of(&names, KL_FRONT_MANAGEMENT, true);
    CHECK_STR(host.name, "management.kv.test");
    CHECK(!host.is_alias);
}

/* With the domain azure.net, vault.azure.net is both an alias and the name under the domain. */
TEST(host_names, alias_equal_to_the_own_name)
{
    const struct kl_host_names names = with_microsoft("azure.net");
    char list[KL_HOST_LIST_SIZE];
    struct kl_host alias;
    struct kl_host other;

    CHECK(!kl_host_names_conflict(&names, &alias, &other));
    CHECK(kl_host_find(&names, kl_bytes_str("vault.azure.net"), &alias) && alias.is_alias);
    kl_host_names_list(&names, list);
    CHECK_STR(list, "*.vault.azure.net,management.azure.com,management.core.windows.net,"
                    "management.azure.net,login.microsoftonline.com,login.windows.net,"
                    "login.azure.net,graph.microsoft.com,graph.azure.net");
}

TEST(host_names, conflicts)
{
    static const struct kl_host_names cases[] = {
        {"kv.test", {[KL_FRONT_LOGIN] = "a.example,graph.kv.test"}},
        {"kv.test", {[KL_FRONT_LOGIN] = "a.example", [KL_FRONT_GRAPH] = "a.example"}},
        {"kv.test", {[KL_FRONT_LOGIN] = "login.vault.kv.test"}},
        {"kv.test", {[KL_FRONT_VAULT] = "kv.test"}},
    };
    struct kl_host alias;
    struct kl_host other;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        CHECK(kl_host_names_conflict(&cases[i], &alias, &other));
        CHECK(alias.is_alias && alias.front != other.front);
    }
}

/* The longest domain and the greatest number of aliases fit the list. */
TEST(host_names, longest_list)
{
    struct kl_host_names names = {.domain = ""};
    char list[KL_HOST_LIST_SIZE];

    memset(names.domain, 'd', KL_DOMAIN_MAX);
    for (size_t front = 0; front < KL_FRONTS_N; front++) {
        for (size_t i = 0; i < KL_ALIASES_MAX; i++) {
            names.aliases[front][i] = i % 2 == 0 || i + 1 == KL_ALIASES_MAX ? 'a' : ',';
        }
    }
    kl_host_names_list(&names, list);
    CHECK(strlen(list) < sizeof list - 1);
    CHECK_STR(strrchr(list, '.') + 1, names.domain);
}
