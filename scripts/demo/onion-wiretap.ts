// Finds out what the hops of an onion route can learn. A wiretap does what a curious operator could
// do on their own computer: it keeps the peer's keys and incoming cells, and decrypts all that it
// can. The demo and the onion sample can follow a message only because they run every hop. Ordinary
// clients record nothing of this, and none of it reaches the edge.

import { getFeatureHost } from '../../client/host/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import type { KemKeyPair, Suite } from '../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { tryDecodeAddress } from '../../protocol/experimental/private/address.ts'
import { openBox } from '../../protocol/experimental/private/crypto/boxes.ts'
import { openPrivateEnvelope } from '../../protocol/experimental/private/crypto/envelope.ts'
import { LAYERS } from '../../protocol/experimental/private/directory.ts'
import {
  type Cell,
  PRIVATE_ENVELOPE_BYTES,
  tryDecodeRouteFrame,
} from '../../protocol/experimental/private/frames.ts'

interface Arrival {
  readonly from: string
  readonly cell: Cell
  readonly frame: Buffer
}

/** What one peer can make of a cell. */
interface View {
  readonly tap: Wiretap
  readonly arrival: Arrival
  /** The id of the link's other end, the frame, and everything that the peer's keys decrypt. */
  readonly readable: Buffer
  /** The innermost part that the peer can reach, which a hop passes on. */
  readonly rest: Uint8Array
  /** The encoded message, if the cell has one and the peer can open its envelope. */
  readonly message: Buffer | undefined
}

/** A peer that the message has reached, and what it could learn from it. */
export interface Station {
  readonly name: string
  /** The other peers that it can connect with the message. */
  readonly knows: readonly string[]
  readonly canRead: boolean
  readonly cellBytes: number
}

export class Wiretap {
  readonly name: string
  readonly id: PeerId
  /** Cells are recorded only while this is set. */
  arrivals: Arrival[] | undefined
  readonly #suite: Suite
  readonly #keys: KemKeyPair[] = []

  /** The client must not have opened its routes yet. */
  constructor(name: string, waypost: ReadyWaypost) {
    const host = getFeatureHost(waypost, 'private')
    const { suite } = host
    this.name = name
    this.id = host.self.id
    this.#suite = suite

    const keyPair = async (seed: Uint8Array) => {
      const pair = await suite.kem.keyPair(seed)
      this.#keys.push(pair)
      return pair
    }
    Object.assign(host, { suite: { ...suite, kem: { ...suite.kem, keyPair } } })

    host.peers.onMessage((from, bytes) => {
      const frame = Buffer.from(bytes)
      const cell = tryDecodeRouteFrame(frame)
      if (cell?.kind === 'cell') {
        this.arrivals?.push({ from: from.id, cell, frame })
      }
    })
  }

  /** Tries each of the peer's keys on each layer, whether or not that layer is meant for it. */
  async examine(arrival: Arrival): Promise<View> {
    const { from, cell, frame } = arrival
    const readable = [parsePeerId(from), frame]
    let rest = cell.box

    for (const layer of LAYERS) {
      for (const key of this.#keys) {
        const content = await openBox(this.#suite, key, layer, { tick: cell.tick, box: rest })

        if (content?.kind === 'forward') {
          rest = content.box
          readable.push(parsePeerId(content.to), rest)
        } else if (content?.kind === 'handOver') {
          rest = content.envelope
          readable.push(parsePeerId(content.mailbox), rest)
        }
      }
    }

    const envelope = rest.subarray(0, PRIVATE_ENVELOPE_BYTES)
    const body = await openPrivateEnvelope(this.#suite, this.id, this.#keys, envelope)
    if (body !== undefined) {
      readable.push(parsePeerId(body.from.id), body.data)
    }

    const message = body?.kind === 'message' ? Buffer.from(body.data) : undefined
    return { tap: this, arrival, readable: Buffer.concat(readable), rest, message }
  }
}

/**
 * Follows the cells that `from` has sent, and returns the view of each peer on the way to the one
 * that could read `text`. `passedOn` narrows the search to the cell with that content.
 */
export async function traceMessage(
  taps: readonly Wiretap[],
  text: string,
  from: string,
  passedOn: Uint8Array = new Uint8Array(),
): Promise<View[] | undefined> {
  const isMatch = (arrival: Arrival) =>
    arrival.from === from &&
    Buffer.compare(arrival.cell.box.subarray(0, passedOn.length), passedOn) === 0

  for (const tap of taps) {
    for (const arrival of tap.arrivals?.filter(isMatch) ?? []) {
      const view = await tap.examine(arrival)
      const later = view.message?.includes(text)
        ? []
        : await traceMessage(taps, text, tap.id, view.rest)

      if (later !== undefined) {
        return [view, ...later]
      }
    }
  }

  return undefined
}

/**
 * Searches all that a peer could read for the secret, and for any trace of the other named peers.
 * `addresses` are the private addresses of some of them.
 */
export function summarize(
  { tap, arrival, readable }: View,
  secret: string | Buffer,
  peers: readonly { readonly id: string; readonly name: string }[],
  addresses: readonly string[],
): Station {
  const mentions = (id: string | undefined) =>
    id !== undefined && readable.includes(Buffer.from(parsePeerId(id)))

  // A delivery hop knows which of its users owns a mailbox.
  const decoded = addresses.map((address) => tryDecodeAddress(Buffer.from(address, 'base64url')))
  const isKnown = (id: string) =>
    mentions(id) || mentions(decoded.find((address) => address?.id === id)?.mailbox)

  return {
    name: tap.name,
    knows: peers.filter(({ id }) => id !== tap.id && isKnown(id)).map(({ name }) => name),
    canRead: readable.includes(secret),
    cellBytes: arrival.frame.length,
  }
}
