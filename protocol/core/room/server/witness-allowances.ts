// Limits how many endpoints a *witness* may name. A witness is a member that has returned after a
// restart of the room, and lists the others that were there before.
//
// Each witness has its own allowance, so that one witness's invented endpoints cannot displace
// another's real ones. Nothing is ever given back: naming a banned peer makes the members replace
// the room key, which a witness must not be able to repeat at will.

import { BoundedMap } from '../../base/bounded-map.ts'
import { toBase64url } from '../../base/encoding.ts'
import { AWAITED_MAX, CONNECTIONS_OF_PEER_MAX } from './limits.ts'

/** A witness may name as many endpoints as fit into one frame. */
const NAMED_PER_WITNESS_MAX = AWAITED_MAX

/** Once all witnesses together have named this many, each is limited to `RESERVED_PER_WITNESS`. */
const CROWDED_FROM = 4 * NAMED_PER_WITNESS_MAX
const RESERVED_PER_WITNESS = 32

export class WitnessAllowances {
  #namedByAll = 0
  readonly #namedByWitness = new BoundedMap<string, number>(2 * CROWDED_FROM)
  /** How many endpoints of one peer a witness has named, by both of their ids. */
  readonly #namedByPair = new BoundedMap<string, number>(2 * CROWDED_FROM)

  /** Counts one endpoint of `peer` against the witness. Returns false if it has named too many. */
  tryTake(witness: Uint8Array, peer: Uint8Array): boolean {
    const witnessKey = toBase64url(witness)
    const pairKey = witnessKey + toBase64url(peer)
    const total = this.#namedByWitness.get(witnessKey) ?? 0
    const forPeer = this.#namedByPair.get(pairKey) ?? 0

    const totalMax = this.#namedByAll < CROWDED_FROM ? NAMED_PER_WITNESS_MAX : RESERVED_PER_WITNESS
    if (total >= totalMax || forPeer >= CONNECTIONS_OF_PEER_MAX) {
      return false
    }

    this.#namedByAll++
    this.#namedByWitness.set(witnessKey, total + 1)
    this.#namedByPair.set(pairKey, forPeer + 1)

    return true
  }
}
