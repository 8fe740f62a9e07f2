apiVersion: v2
name: kluis
description: A distributed vault for secrets, keys and certificates, with the API of Azure Key Vault
type: application
# Both are copies of the version in the top CMakeLists.txt. The test tidy_version compares them with it.
version: 0.20.0
appVersion: 0.20.0
kubeVersion: ">=1.27.0-0"
