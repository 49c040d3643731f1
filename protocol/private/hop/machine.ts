// The state machine of a hop, a peer that forwards private messages in fixed-size packets
// (*cells*). It collects the cells of each *tick* of time, and forwards them together in random
// order one, two or three ticks later, depending on whether it is in the entry, middle or delivery
// layer. A delivery hop also sends each of its users exactly one cell per tick.
//
// Every user sends one cell per tick, as cover traffic if it has no message. A cell holds an
// encrypted *box* for the next hop. The last box holds the envelope with the message, and names the
// recipient's mailbox.

import type { DropReason } from '../../core/base/drops.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { shuffled } from '../../core/base/random.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import type { BoxContent } from '../crypto/boxes.ts'
import { LAYERS, type Layer } from '../directory.ts'
import { type Cell, isCover, type RouteFrame } from '../frames.ts'
import {
  HOP_CELLS_MAX,
  SILENT_TICKS,
  TICK_ENTRIES_MIN,
  TICK_PUTS_MAX,
  TICK_USERS_MIN,
  USER_IDLE_TICKS,
  USER_QUEUE_MAX,
} from '../limits.ts'

export interface HopPorts {
  readonly layer: Layer
  readonly tickMs: number
  readonly usersMax: number
  readonly random: Random
  /** Returns the layer in which the directory lists a peer. */
  layerOf(peer: PeerId): Layer | undefined
  /** Returns the hops of the next layer that are currently reachable. */
  nextHops(): readonly PeerId[]
  /** Returns a hash of our list of hops, which our users compare with theirs. */
  listDigest(tick: number): Uint8Array
}

export type HopInput =
  /** A user has chosen this hop. It repeats this in every tick. */
  | { readonly kind: 'hello'; readonly from: PeerId; readonly mailbox: PeerId }
  | { readonly kind: 'cell'; readonly from: PeerId; readonly cell: Cell }
  /** An entry hop has forwarded all its cells of this tick. */
  | { readonly kind: 'end'; readonly from: PeerId; readonly tick: number }
  /** The result of an `open` effect. */
  | { readonly kind: 'opened'; readonly tick: number; readonly content: BoxContent | undefined }
  | { readonly kind: 'wake' }

export type HopEffect =
  | { readonly kind: 'send'; readonly to: PeerId; readonly frame: RouteFrame }
  /** Decrypt the cell's box, and dispatch `opened`. */
  | { readonly kind: 'open'; readonly cell: Cell }
  /** Store an envelope in a mailbox at the edge. `put` is the body of the request. */
  | { readonly kind: 'put'; readonly mailbox: PeerId; readonly put: Uint8Array }
  | { readonly kind: 'drop'; readonly reason: DropReason | 'too-few-peers' }

/** What a hop has received for one tick. */
interface Batch {
  /** How many cells each peer has sent. */
  readonly cellCounts: Map<PeerId, number>
  /**
   * The first bytes of each box, used to detect replays. They are unique, because they are part of
   * a KEM ciphertext.
   */
  readonly boxPrefixes: Set<string>
  /** Entry hops that have finished sending their cells for this tick. */
  readonly finishedEntries: Set<PeerId>
  readonly contents: BoxContent[]
}

interface User {
  readonly mailbox: PeerId
  readonly lastSeenTick: number
  /** At a delivery hop, the envelopes that wait for one of the user's cells. */
  readonly queue: Uint8Array[]
}

const BOX_PREFIX_BYTES = 32
/** An empty box is padded to zeros on the wire, which is how a user recognizes cover traffic. */
const COVER = new Uint8Array()
const drop = (reason: Extract<HopEffect, { kind: 'drop' }>['reason']): HopEffect[] => [
  { kind: 'drop', reason },
]

export class HopMachine implements Machine<HopInput, HopEffect> {
  readonly #ports: HopPorts
  /** Number of ticks between the user sending a cell and this hop forwarding it. */
  readonly #delayTicks: number
  readonly #batches = new Map<number, Batch>()
  readonly #users = new Map<PeerId, User>()
  #tick = 0

  constructor(ports: HopPorts) {
    this.#ports = ports
    this.#delayTicks = LAYERS.indexOf(ports.layer) + 1
  }

  get wakeAtMs(): number {
    return (this.#tick + 1) * this.#ports.tickMs
  }

  /** Number of users that have sent a hello recently. */
  get users(): number {
    return [...this.#users.values()].filter(
      ({ lastSeenTick }) => this.#tick - lastSeenTick <= SILENT_TICKS,
    ).length
  }

  receive(input: HopInput, nowMs: number): readonly HopEffect[] {
    const tick = Math.floor(nowMs / this.#ports.tickMs)
    if (tick <= this.#tick) {
      return this.#handle(input)
    }

    return [...this.#beginTick(tick), ...this.#handle(input)]
  }

  #handle(input: HopInput): HopEffect[] {
    switch (input.kind) {
      case 'hello':
        return this.#admitUser(input.from, input.mailbox)

      case 'cell':
        return this.#acceptCell(input.from, input.cell)

      case 'end':
        if (!this.#maySendCells(input.from)) {
          return drop('unexpected')
        }

        this.#getOrCreateBatch(input.tick)?.finishedEntries.add(input.from)
        return []

      case 'opened':
        return this.#addContent(input.tick, input.content)

      case 'wake':
        return []
    }
  }

  #addContent(tick: number, content: BoxContent | undefined): HopEffect[] {
    if (content === undefined) {
      return drop('unopened')
    }

    const batch = this.#batches.get(tick)
    if (batch === undefined) {
      return drop('stale')
    }

    batch.contents.push(content)
    return []
  }

  #admitUser(id: PeerId, mailbox: PeerId): HopEffect[] {
    if (this.#ports.layer === 'middle') {
      return drop('unexpected')
    }

    const known = this.#users.get(id)
    if (known === undefined && this.#users.size >= this.#ports.usersMax) {
      return drop('overloaded')
    }

    this.#users.set(id, { mailbox, lastSeenTick: this.#tick, queue: known?.queue ?? [] })
    return []
  }

  /** An entry hop accepts cells from its users, and any other hop from the previous layer. */
  #maySendCells(peer: PeerId): boolean {
    if (this.#ports.layer === 'entry') {
      return this.#users.has(peer)
    }

    const previousLayer = LAYERS[LAYERS.indexOf(this.#ports.layer) - 1]
    return this.#ports.layerOf(peer) === previousLayer
  }

  /**
   * Returns the batch that collects the cells of this tick, and creates it if necessary. Returns
   * undefined if the tick is over or too far ahead. A sender's clock may be one tick ahead of ours.
   */
  #getOrCreateBatch(tick: number): Batch | undefined {
    // These are the cells that we will pass on when our next tick begins.
    const expectedTick = this.#tick + 1 - this.#delayTicks
    if (tick !== expectedTick && tick !== expectedTick + 1) {
      return undefined
    }

    const batch = this.#batches.get(tick) ?? {
      cellCounts: new Map(),
      boxPrefixes: new Set(),
      finishedEntries: new Set(),
      contents: [],
    }

    this.#batches.set(tick, batch)
    return batch
  }

  #acceptCell(from: PeerId, cell: Cell): HopEffect[] {
    if (!this.#maySendCells(from)) {
      return drop('unexpected')
    }

    const batch = this.#getOrCreateBatch(cell.tick)
    if (batch === undefined) {
      return drop('stale')
    }

    const isEntry = this.#ports.layer === 'entry'
    const count = batch.cellCounts.get(from) ?? 0
    if (count >= (isEntry ? 1 : HOP_CELLS_MAX)) {
      return drop('rate-limited')
    }

    batch.cellCounts.set(from, count + 1)

    if (isEntry) {
      // An entry hop has no box of its own to open. The cell names the middle hop.
      if (cell.next !== undefined) {
        batch.contents.push({ kind: 'forward', to: cell.next, box: cell.box })
      }

      return []
    }

    // A replayed box would stand out as two cells with the same destination.
    const prefix = toBase64url(cell.box.subarray(0, BOX_PREFIX_BYTES))
    if (batch.boxPrefixes.has(prefix)) {
      return drop('replayed')
    }

    batch.boxPrefixes.add(prefix)
    return [{ kind: 'open', cell }]
  }

  /** Starts a tick, and passes on the batch that is due in it. */
  #beginTick(tick: number): HopEffect[] {
    this.#tick = tick
    const dueTick = tick - this.#delayTicks
    const batch = this.#batches.get(dueTick)

    for (const batchTick of this.#batches.keys()) {
      if (batchTick <= dueTick) {
        this.#batches.delete(batchTick)
      }
    }

    for (const [id, { lastSeenTick }] of this.#users) {
      if (tick - lastSeenTick > USER_IDLE_TICKS) {
        this.#users.delete(id)
      }
    }

    const contents = shuffled(batch?.contents ?? [], this.#ports.random)
    switch (this.#ports.layer) {
      case 'entry':
        return this.#forwardAsEntry(dueTick, contents)

      case 'middle': {
        // If all cells came from a single entry hop, nothing else would be mixed in, and that hop
        // could follow its users' cells through us. So we drop the batch unless several have
        // contributed.
        const hasEnoughEntryHops = (batch?.finishedEntries.size ?? 0) >= TICK_ENTRIES_MIN
        return hasEnoughEntryHops
          ? this.#forward(dueTick, contents)
          : contents.flatMap(() => drop('too-few-peers'))
      }

      case 'delivery':
        return this.#deliver(dueTick, contents)
    }
  }

  /** Forwards the cells of a tick, and tells each user how many users and middle hops we have. */
  #forwardAsEntry(tick: number, contents: readonly BoxContent[]): HopEffect[] {
    const middles = this.#ports.nextHops()
    const sendAll = (peers: Iterable<PeerId>, frame: RouteFrame) =>
      [...peers].map((to): HopEffect => ({ kind: 'send', to, frame }))
    const digests = [this.#ports.listDigest(this.#tick), this.#ports.listDigest(this.#tick + 1)]
    const statusToUsers = sendAll(this.#users.keys(), {
      kind: 'status',
      users: this.users,
      digests,
      middles,
    })

    // With so few cells, shuffling would not hide who sent which, so we drop them.
    if (contents.length < TICK_USERS_MIN) {
      return [...contents.flatMap(() => drop('too-few-peers')), ...statusToUsers]
    }

    return [
      ...this.#forward(tick, contents),
      ...sendAll(middles, { kind: 'end', tick }),
      ...statusToUsers,
    ]
  }

  #forward(tick: number, contents: readonly BoxContent[]): HopEffect[] {
    const nextHops = this.#ports.nextHops()
    return contents.flatMap((content) =>
      content.kind === 'forward' && nextHops.includes(content.to)
        ? { kind: 'send', to: content.to, frame: { kind: 'cell', tick, box: content.box } }
        : drop('unknown-peer'),
    )
  }

  /** Queues or stores the envelopes of a tick, and sends each user one envelope or else cover. */
  #deliver(tick: number, contents: readonly BoxContent[]): HopEffect[] {
    const queues = new Map([...this.#users.values()].map(({ mailbox, queue }) => [mailbox, queue]))
    const putsAndDrops: HopEffect[] = []
    let putCount = 0

    // An envelope is either stored at the edge (`mailbox`), or sent to one of our users (`user`).
    for (const content of contents) {
      if (content.kind === 'mailbox') {
        putCount++

        if (putCount > TICK_PUTS_MAX) {
          putsAndDrops.push(...drop('rate-limited'))
        } else {
          putsAndDrops.push({ ...content, kind: 'put' })
        }
      } else if (content.kind === 'user') {
        putsAndDrops.push(...enqueue(queues.get(content.mailbox), content.envelope))
      }
    }

    const cells = [...this.#users].map(
      ([to, { queue }]): HopEffect => ({
        kind: 'send',
        to,
        frame: { kind: 'cell', tick, box: queue.shift() ?? COVER },
      }),
    )

    return [...cells, ...putsAndDrops]
  }
}

/** Adds an envelope to a user's queue, or returns the effect that reports why it was dropped. */
function enqueue(queue: Uint8Array[] | undefined, envelope: Uint8Array): HopEffect[] {
  if (queue === undefined) {
    return drop('unknown-peer')
  }

  // Users test their hops by sending messages to themselves. An envelope that looks like cover
  // would delay such a test for no visible reason, and the user would blame its hops.
  if (isCover(envelope)) {
    return drop('malformed')
  }

  if (queue.length >= USER_QUEUE_MAX) {
    return drop('too-much-held')
  }

  queue.push(envelope)
  return []
}
