// The key that `findPeers` derives from a group's name. Sources see only a tag derived from it,
// while peers prove to each other that they hold the key itself.

import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import type { Endpoint } from '../../host/index.ts'
import { ROUTING_KEY_BYTES } from './tcp-listener.ts'

/** A group's tag is also the key by which the TCP listener routes incoming sockets to it. */
export const TAG_BYTES = ROUTING_KEY_BYTES

export class GroupKey {
  readonly tag: Buffer
  readonly #key: Buffer

  constructor(network: string, name: string) {
    this.#key = createHash('sha256')
      .update(JSON.stringify(['waypost/1 node group', network, name]))
      .digest()
    this.tag = this.#mac('tag').subarray(0, TAG_BYTES)
  }

  get tagText(): string {
    return this.tag.toString('hex')
  }

  /**
   * A proof is bound to the connection ids of both its sender and its receiver, so neither the
   * receiver nor a third party can reuse it.
   */
  proof(from: Endpoint, to: Endpoint): Buffer {
    return this.#mac(`proof ${from.id} ${from.connectionId} ${to.id} ${to.connectionId}`)
  }

  isProof(bytes: Uint8Array, from: Endpoint, to: Endpoint): boolean {
    const expected = this.proof(from, to)
    return bytes.length === expected.length && timingSafeEqual(bytes, expected)
  }

  #mac(text: string): Buffer {
    return createHmac('sha256', this.#key).update(text).digest()
  }
}
