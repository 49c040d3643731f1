// Calls the application's `secret()`, checks its answer, and derives an identity's root from it.
// Devices that get the same secret thus share one identity.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { IDENTITY_SECRET_LABEL } from '../../../protocol/core/identity/root-key.ts'
import {
  IDENTITY_SECRET_BYTES,
  IDENTITY_SECRET_PREFIX,
} from '../../../protocol/core/identity/secret-format.ts'
import type { IdentitySecret } from '../api.ts'

/** The delay that we suggest after a temporary failure of `secret()`. */
const RETRY_MS = 1_000

/**
 * Resolves to the root for the secret that `source` returns. There is no timeout, because
 * `secret()` may be waiting for the user. Errors never quote the answer, which may be a real
 * secret.
 */
export async function rootFromSecret(hash: Hash, source: IdentitySecret): Promise<Uint8Array> {
  const answer = await callSecret(source)
  // The secret is either raw bytes, or a text that consists of a prefix and base64url.
  const text = typeof answer === 'string' ? answer.trim() : ''
  const isPrefixed = text.startsWith(IDENTITY_SECRET_PREFIX)
  const bytes = isPrefixed ? fromBase64url(text.slice(IDENTITY_SECRET_PREFIX.length)) : answer
  if (bytes instanceof Uint8Array && bytes.length === IDENTITY_SECRET_BYTES) {
    return hash.extract(IDENTITY_SECRET_LABEL, bytes)
  }

  const problem = `secret() returned ${describeAnswer(answer)}, which is not an identity secret`
  throw new WaypostError('identity-locked', problem, {
    reason: 'secret-failed',
    hint: `Return the result of \`createIdentitySecret\`, \`passkeySecret\` or \`recoveryPhraseSecret\`, or ${IDENTITY_SECRET_BYTES} secret random bytes.`,
  })
}

function describeAnswer(answer: unknown): string {
  if (answer instanceof Uint8Array) {
    return `${answer.length} bytes`
  }

  if (typeof answer === 'string') {
    return `a text of ${answer.trim().length} characters`
  }

  return `a value of type ${typeof answer}`
}

/** Resolves to what `secret()` has returned, or to its body if that is a `Response`. */
async function callSecret(source: IdentitySecret): Promise<unknown> {
  let answer: unknown
  try {
    answer = await source()
    return answer instanceof Response ? await readSecret(answer) : answer
  } catch (cause) {
    if (cause instanceof WaypostError) {
      throw cause
    }

    const why = (cause as Error | undefined)?.message ?? cause

    // We suggest a retry if a request has failed, which `fetch` reports as a TypeError or with an
    // error status. We suggest none for other failures, such as a passkey prompt that the user has
    // cancelled.
    const isTemporary = cause instanceof TypeError || answer instanceof Response
    const options = isTemporary ? { cause, retryAfterMs: RETRY_MS } : { cause }
    throw identityError('secret-failed', `secret() failed: ${why}`, options)
  }
}

async function readSecret(response: Response): Promise<string> {
  const { ok, status } = response
  if (ok) {
    return response.text()
  }

  void response.body?.cancel().catch(() => {}) // Frees the connection. Only the status is reported.

  if (status !== 401 && status !== 403) {
    throw new Error(`status ${status}`)
  }

  throw new WaypostError('not-allowed', `secret() was refused with status ${status}`, {
    hint: 'Sign in again.',
  })
}
