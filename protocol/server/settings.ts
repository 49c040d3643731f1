// The settings from which the backend's keys are derived. The *backend* is the Durable Object that
// acts for the application's server.

import { optionalSecret } from '../core/admission/keys.ts'
import { integer, secret } from '../core/edge/settings/setting-types.ts'

export const BACKEND_SETTINGS = {
  BACKEND_SECRET: secret(
    "Secret from which the keys of your server and of rooms' documents are derived: at least 32 random characters. Without it, the edge uses `IDENTITY_SECRET`. Backups do not contain it, so [keep a copy](operations.md#secrets)",
    optionalSecret,
  ),
  BACKEND_KEY_VERSION: integer(
    "Version of your server's keys. Raise it only [after a leak](operations.md#if-identity_secret-leaks), because every room then gets a new, empty document",
    { default: 1, min: 1, max: 1_000_000 },
  ),
}
