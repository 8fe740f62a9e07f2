// Uses a vault with Microsoft's unmodified SDK for .NET. The credentials come from the environment.
//
//   Conformance LOGIN VAULT-URL read NAME    prints the value of a secret
//   Conformance LOGIN VAULT-URL life STOP    repeats the life of each kind of object, and prints a line
//                                            after each round, until the file STOP exists
using Azure.Core;
using Azure.Identity;
using Azure.Security.KeyVault.Secrets;
using Conformance;

var (login, vault, task, argument) = (args[0], new Uri(args[1]), args[2], args[3]);
if (task == "read")
{
    Console.WriteLine(new SecretClient(vault, NewCredential(login)).GetSecret(argument).Value.Value);
    return;
}
for (var round = 1; !File.Exists(argument); round++)
{
    // A new credential has no cached token, so every round logs in.
    var life = new LifeCycle(vault, NewCredential(login), $"{login}-{round}");
    life.Secret();
    life.Key();
    life.Certificate();
    Console.WriteLine($"round {round}");
}

static string Variable(string name) =>
    Environment.GetEnvironmentVariable(name) ?? throw new InvalidOperationException($"{name} is not set");

// Az.Accounts uses this authority and this scope in an environment with -EnableAdfsAuthentication.
TokenCredential LikePowerShell()
{
    var credential = new ClientSecretCredential("adfs", Variable("AZURE_CLIENT_ID"), Variable("AZURE_CLIENT_SECRET"),
        new ClientSecretCredentialOptions { AuthorityHost = new Uri(Variable("AZURE_AUTHORITY_HOST") + "/adfs/") });
    var scope = new TokenRequestContext([$"https://{vault.Host.Split('.', 2)[1]}/openid"]);
    return DelegatedTokenCredential.Create((_, cancellation) => credential.GetToken(scope, cancellation));
}

TokenCredential NewCredential(string login) => login switch
{
    "secret" or "certificate" => new EnvironmentCredential(),
    "federated" => new WorkloadIdentityCredential(),
    "managed" => new ManagedIdentityCredential(),
    "no-discovery" => new EnvironmentCredential(new EnvironmentCredentialOptions { DisableInstanceDiscovery = true }),
    "powershell" => LikePowerShell(),
    _ => throw new ArgumentException($"unknown login {login}", nameof(login)),
};
