// Gets tokens from the application, and keeps the last one for each room.

import { TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import { WaypostError } from '../../../protocol/core/errors.ts'
import { isReservedName } from '../../../protocol/core/names.ts'
import { toBase64url } from '../../../protocol/core/wire/base64url.ts'
import { utf8 } from '../../../protocol/core/wire/bytes.ts'

type TokenSource = (room?: string) => string | Promise<string>

/** A `token()` that hangs must not stop a socket from reconnecting. */
const TOKEN_TIMEOUT_MS = 15_000

/** Both methods resolve to the text that follows a pass: a dot, and the token in base64url. */
export class Tokens {
  readonly #source: TokenSource
  readonly #last = new Map<string | undefined, string>()

  constructor(source: TokenSource) {
    if (typeof source !== 'function')
      throw new TypeError('connect: token must be a function, so that the client can get a new token')
    this.#source = source
  }

  async cached(room?: string): Promise<string> {
    return this.#last.get(applicationRoom(room)) ?? this.fresh(room)
  }

  /** The first failure for a room ends `join()`. After other failures the client tries again: the server may be down briefly. */
  async fresh(name?: string): Promise<string> {
    const room = applicationRoom(name)
    const timeout = Promise.withResolvers<never>()
    const timer = setTimeout(() => timeout.reject(new Error('it took too long')), TOKEN_TIMEOUT_MS)
    try {
      const token = await Promise.race([this.#source(room), timeout.promise])
      if (typeof token !== 'string' || token.length > TOKEN_LENGTH_MAX)
        throw new TypeError(`it must return a string of at most ${TOKEN_LENGTH_MAX} characters`)
      const suffix = `.${toBase64url(utf8(token.trim()))}`
      this.#last.set(room, suffix)
      return suffix
    } catch (cause) {
      const code = room === undefined || this.#last.has(room) ? 'edge-unreachable' : 'not-allowed'
      throw new WaypostError(code, `token() failed: ${cause}`, {
        cause,
        hint: 'Check the server that makes your tokens.',
      })
    } finally {
      clearTimeout(timer)
    }
  }
}

function applicationRoom(room: string | undefined): string | undefined {
  return room === undefined || isReservedName(room) ? undefined : room
}
