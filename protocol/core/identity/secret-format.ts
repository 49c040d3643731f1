// The format of the secret from which an identity is derived. This file imports nothing, because
// `waypost/server` uses it on servers.

export const IDENTITY_SECRET_BYTES = 32

/**
 * As text, a secret is this prefix followed by its bytes in base64url. Without the prefix we could
 * not tell a secret from an error page that was served with status 200, and every user who received
 * that page would get the same, publicly known key.
 */
export const IDENTITY_SECRET_PREFIX = 'waypost-secret-'
