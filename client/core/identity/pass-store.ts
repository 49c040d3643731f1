// Stores the passes of a persistent identity, so that the next page load does not have to request
// new ones.

import { PASS_LIFETIME_MS } from '../../../protocol/core/admission/limits.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Storage } from './storage.ts'

export interface HeldPass {
  readonly pass: string
  /** When the pass expires, according to the device's wall clock. */
  readonly untilMs: number
}

export class PassStore {
  readonly #storage: Pick<Storage, 'get' | 'commit'>

  constructor(storage: Pick<Storage, 'get' | 'commit'>) {
    this.#storage = storage
  }

  /** `edge` names the edge and the network. Resolves to undefined if there is no valid pass. */
  async get(edge: string): Promise<HeldPass | undefined> {
    // The storage is only a cache here: if the read fails, the client requests a new pass from the
    // edge.
    const bytes = await this.#storage.get(`pass ${edge}`).catch(() => undefined)
    const [until = '', pass = ''] = new TextDecoder().decode(bytes).split(' ')
    const untilMs = Math.min(Number(until), Date.now() + PASS_LIFETIME_MS)

    return Date.now() < untilMs ? { pass, untilMs } : undefined
  }

  set(edge: string, held: HeldPass | undefined): Promise<void> {
    const value = held && utf8(`${held.untilMs} ${held.pass}`)
    return this.#storage.commit(new Map([[`pass ${edge}`, value]]))
  }
}
