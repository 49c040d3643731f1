// The `pass-secret` service, which generates and stores the secret of an edge without PASS_SECRET.
// No route returns the secret, and the routes for backups can neither read nor replace it.

import { SECRET_LENGTH_MIN } from '../../protocol/core/admission/keys.ts'
import type { PassSecretService } from '../../protocol/core/admission/pass-secret.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'

const KEY = 'secret'

export class GeneratedSecret implements PassSecretService {
  readonly #kv: SyncKvStorage

  constructor(ctx: DurableObjectState) {
    this.#kv = ctx.storage.kv
  }

  /**
   * This method is synchronous, so concurrent callers cannot generate two secrets. The platform
   * holds back the response until the write is durable, so no caller uses a secret that is lost.
   */
  read(): string {
    const stored = this.#kv.get<string>(KEY)
    if (stored !== undefined) {
      return stored
    }

    const secret = toBase64url(crypto.getRandomValues(new Uint8Array(SECRET_LENGTH_MIN)))
    this.#kv.put(KEY, secret)
    return secret
  }
}
