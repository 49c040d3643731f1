// Finds the secret from which an edge derives the keys that sign its passes. That is the setting
// PASS_SECRET if there is one. Otherwise the `pass-secret` service, which runs in a Durable Object,
// generates a secret and stores it, so that a new deployment works without any configuration. The
// Worker and the other objects then fetch it once per isolate.

import type { Hash } from '../crypto/suite.ts'
import { type ServiceEnv, serviceClient } from '../edge/service-object.ts'
import { edgeKeys, type KeyRing, optionalSecret, secretBytes } from './keys.ts'

export interface PassSecrets extends ServiceEnv {
  /** Signs passes and challenges. It must never be put in wrangler.toml. */
  readonly PASS_SECRET?: string
  /** The secret from before the last rotation. Keep it until its passes have expired. */
  readonly PASS_SECRET_PREVIOUS?: string
}

export interface PassSecretService {
  /** Returns the deployment's generated secret, which never changes. */
  read(): string
}

// We cache the value instead of the promise. A failure is therefore never cached, and no request
// waits for a promise of another request, which workerd may never resolve.
let generatedSecret: string | undefined

/** Returns the secret if this isolate has it without calling the service. */
export function knownPassSecret(env: PassSecrets): string | undefined {
  return env.PASS_SECRET || generatedSecret
}

/** Rejects if the secret has to be fetched and the service fails. The next call tries again. */
export async function passSecret(env: PassSecrets): Promise<string> {
  const known = knownPassSecret(env)
  if (known !== undefined) {
    return known
  }

  generatedSecret = await serviceClient<PassSecretService>(env, 'pass-secret').read()
  return generatedSecret
}

/** Derives the current and the previous keys. Rejects with a RangeError if a secret is invalid. */
export async function keyRing(hash: Hash, env: PassSecrets): Promise<KeyRing> {
  const current = secretBytes('PASS_SECRET', await passSecret(env))
  const previous = optionalSecret('PASS_SECRET_PREVIOUS', env.PASS_SECRET_PREVIOUS)

  return {
    current: await edgeKeys(hash, current),
    previous: previous === undefined ? undefined : await edgeKeys(hash, previous),
  }
}
