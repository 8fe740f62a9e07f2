using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using Azure;
using Azure.Core;
using Azure.Security.KeyVault.Certificates;
using Azure.Security.KeyVault.Keys;
using Azure.Security.KeyVault.Keys.Cryptography;
using Azure.Security.KeyVault.Secrets;

namespace Conformance;

/// <summary>
/// Takes one object of each kind from its creation through backup, deletion and recovery to its purge and
/// restore. A wrong result throws. The names of all objects begin with the prefix.
/// </summary>
internal sealed class LifeCycle(Uri vault, TokenCredential credential, string prefix)
{
    private static readonly byte[] Message = "a message"u8.ToArray();

    private readonly SecretClient secrets = new(vault, credential);
    private readonly KeyClient keys = new(vault, credential);
    private readonly CertificateClient certificates = new(vault, credential);

    public void Secret()
    {
        var name = $"{prefix}-secret";
        var expires = DateTimeOffset.FromUnixTimeSeconds(4_000_000_000);
        KeyVaultSecret first = secrets.SetSecret(new KeyVaultSecret(name, "één \"1\"")
        {
            Properties = { ContentType = "text/plain", ExpiresOn = expires, Tags = { ["team"] = "a" } },
        });
        secrets.SetSecret(name, "two");
        KeyVaultSecret old = secrets.GetSecret(name, first.Properties.Version);
        Same((old.Value, old.Properties.ExpiresOn, old.Properties.Tags["team"]), ("één \"1\"", expires, "a"));
        Same(old.Properties.VaultUri.Authority, vault.Authority);
        old.Properties.Enabled = false;
        secrets.UpdateSecretProperties(old.Properties);
        Refused(403, () => secrets.GetSecret(name, first.Properties.Version));
        Same(secrets.GetPropertiesOfSecrets().Count(s => s.Name == name), 1);

        byte[] backup = secrets.BackupSecret(name);
        Refused(409, () => secrets.RestoreSecretBackup(backup));
        secrets.StartDeleteSecret(name).WaitForCompletion();
        Refused(404, () => secrets.GetSecret(name));
        Same(secrets.GetDeletedSecrets().Count(s => s.Name == name), 1);
        secrets.StartRecoverDeletedSecret(name).WaitForCompletion();
        secrets.StartDeleteSecret(name).WaitForCompletion();
        secrets.PurgeDeletedSecret(name);
        Refused(404, () => secrets.GetDeletedSecret(name));
        secrets.RestoreSecretBackup(backup);
        Same(secrets.GetSecret(name).Value.Value, "two");
        // A write that was repeated during a failover must not have added a version.
        Same(secrets.GetPropertiesOfSecretVersions(name).Count(), 2);
    }

    public void Key()
    {
        var name = $"{prefix}-key";
        KeyVaultKey key = keys.CreateRsaKey(new CreateRsaKeyOptions(name) { KeySize = 2048 });
        using RSA publicKey = key.Key.ToRSA();
        // Without a version, the client writes an empty segment, as in /keys/NAME//sign.
        Same(publicKey.VerifyData(Message, keys.GetCryptographyClient(name).SignData(SignatureAlgorithm.PS256, Message).Signature,
            HashAlgorithmName.SHA256, RSASignaturePadding.Pss), true);
        var crypto = new CryptographyClient(key.Id, credential);
        byte[] encrypted = publicKey.Encrypt(Message, RSAEncryptionPadding.OaepSHA256);
        byte[] wrapped = crypto.WrapKey(KeyWrapAlgorithm.RsaOaep, Message).EncryptedKey;
        Same(crypto.UnwrapKey(KeyWrapAlgorithm.RsaOaep, wrapped).Key.SequenceEqual(Message), true);

        key.Properties.Tags["team"] = "a";
        Same(keys.UpdateKeyProperties(key.Properties).Value.Properties.Tags["team"], "a");
        keys.UpdateKeyRotationPolicy(name, new KeyRotationPolicy
        {
            ExpiresIn = "P90D",
            LifetimeActions = { new KeyRotationLifetimeAction(KeyRotationPolicyAction.Rotate) { TimeAfterCreate = "P30D" } },
        });
        Same(keys.GetKeyRotationPolicy(name).Value.ExpiresIn, "P90D");
        Same(keys.RotateKey(name).Value.Id != key.Id, true);
        Same(keys.GetPropertiesOfKeys().Count(k => k.Name == name), 1);

        byte[] backup = keys.BackupKey(name);
        keys.StartDeleteKey(name).WaitForCompletion();
        Same(keys.GetDeletedKeys().Count(k => k.Name == name), 1);
        keys.StartRecoverDeletedKey(name).WaitForCompletion();
        keys.StartDeleteKey(name).WaitForCompletion();
        keys.PurgeDeletedKey(name);
        Refused(404, () => keys.GetDeletedKey(name));
        keys.RestoreKeyBackup(backup);
        Same(crypto.Decrypt(EncryptionAlgorithm.RsaOaep256, encrypted).Plaintext.SequenceEqual(Message), true);
        Same(keys.GetPropertiesOfKeyVersions(name).Count(), 2);

        using var local = ECDsa.Create(ECCurve.NamedCurves.nistP384);
        KeyVaultKey imported = keys.ImportKey($"{prefix}-imported-key", new JsonWebKey(local, includePrivateParameters: true));
        byte[] signature = new CryptographyClient(imported.Id, credential).SignData(SignatureAlgorithm.ES384, Message).Signature;
        Same(local.VerifyData(Message, signature, HashAlgorithmName.SHA384), true);
    }

    public void Certificate()
    {
        var name = $"{prefix}-certificate";
        KeyVaultCertificateWithPolicy created = certificates.StartCreateCertificate(name, CertificatePolicy.Default).WaitForCompletion();
        using X509Certificate2 downloaded = certificates.DownloadCertificate(name);
        Same((downloaded.Subject, downloaded.HasPrivateKey), ("CN=DefaultPolicy", true));
        created.Properties.Tags["team"] = "a";
        Same(certificates.UpdateCertificateProperties(created.Properties).Value.Properties.Tags["team"], "a");
        CertificatePolicy policy = certificates.GetCertificatePolicy(name);
        policy.ValidityInMonths = 6;
        Same(certificates.UpdateCertificatePolicy(name, policy).Value.ValidityInMonths, 6);
        Same(certificates.GetPropertiesOfCertificates().Count(c => c.Name == name), 1);

        byte[] backup = certificates.BackupCertificate(name);
        certificates.StartDeleteCertificate(name).WaitForCompletion();
        Same(certificates.GetDeletedCertificates().Count(c => c.Name == name), 1);
        certificates.StartRecoverDeletedCertificate(name).WaitForCompletion();
        certificates.StartDeleteCertificate(name).WaitForCompletion();
        certificates.PurgeDeletedCertificate(name);
        Refused(404, () => certificates.GetDeletedCertificate(name));
        Same(certificates.RestoreCertificateBackup(backup).Value.Cer.SequenceEqual(downloaded.RawData), true);
        Same(certificates.GetPropertiesOfCertificateVersions(name).Count(), 1);

        using var key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
        using X509Certificate2 authority = new CertificateRequest("CN=authority", key, HashAlgorithmName.SHA256)
            .CreateSelfSigned(DateTimeOffset.UtcNow.AddDays(-1), DateTimeOffset.UtcNow.AddDays(60));
        KeyVaultCertificateWithPolicy imported = certificates.ImportCertificate(
            new ImportCertificateOptions($"{prefix}-imported-certificate", authority.Export(X509ContentType.Pfx, "word")) { Password = "word" });
        Same(imported.Cer.SequenceEqual(authority.RawData), true);
        Merge(authority.SubjectName, X509SignatureGenerator.CreateForECDsa(key));
        Issuer();
    }

    /// <summary>Lets an outside authority sign a certificate, and cancels the request for another.</summary>
    private void Merge(X500DistinguishedName issuer, X509SignatureGenerator signer)
    {
        var policy = new CertificatePolicy(WellKnownIssuerNames.Unknown, "CN=merged") { KeyType = CertificateKeyType.Ec };
        var name = $"{prefix}-merged";
        CertificateOperation pending = certificates.StartCreateCertificate(name, policy);
        using X509Certificate2 signed = CertificateRequest.LoadSigningRequest(pending.Properties.Csr, HashAlgorithmName.SHA256)
            .Create(issuer, signer, DateTimeOffset.UtcNow, DateTimeOffset.UtcNow.AddDays(30), [1]);
        certificates.MergeCertificate(new MergeCertificateOptions(name, [signed.RawData]));
        Same(pending.WaitForCompletion().Value.Cer.SequenceEqual(signed.RawData), true);

        certificates.StartCreateCertificate($"{prefix}-cancelled", policy).Cancel();
        CertificateOperation cancelled = certificates.GetCertificateOperation($"{prefix}-cancelled");
        Same(cancelled.Properties.CancellationRequested, true);
        cancelled.Delete();
    }

    private void Issuer()
    {
        var name = $"{prefix}-issuer";
        certificates.CreateIssuer(new CertificateIssuer(name, "Test") { AccountId = "a" });
        CertificateIssuer issuer = certificates.GetIssuer(name);
        issuer.AccountId = "b";
        Same(certificates.UpdateIssuer(issuer).Value.AccountId, "b");
        Same(certificates.GetPropertiesOfIssuers().Count(i => i.Name == name), 1);
        certificates.DeleteIssuer(name);
        Refused(404, () => certificates.GetIssuer(name));
        certificates.SetContacts([new CertificateContact { Email = "a@example.org" }]);
        Same(certificates.GetContacts().Value[0].Email, "a@example.org");
    }

    private static void Same<T>(T got, T expected)
    {
        if (!EqualityComparer<T>.Default.Equals(got, expected))
        {
            throw new InvalidOperationException($"expected {expected}, got {got}");
        }
    }

    private static void Refused(int status, Action call)
    {
        try
        {
            call();
        }
        catch (RequestFailedException failure) when (failure.Status == status)
        {
            return;
        }
        throw new InvalidOperationException($"expected the status {status}, but the call succeeded");
    }
}
