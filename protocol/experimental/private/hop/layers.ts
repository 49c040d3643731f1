// What distinguishes the three hops of a private route. Each receives fixed-size packets (*cells*),
// and passes on those of one *tick* of time together, as a shuffled batch.
//
// A cell holds an encrypted *box* for the middle hop, which holds one for the delivery hop. That
// one holds the envelope with the message, and names the recipient's mailbox.

import { toBase64url } from '../../../core/base/formats/encoding.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { type Cell, type EntryStatus, isCover, type RouteFrame } from '../frames.ts'
import {
  HOP_CELLS_MAX,
  TICK_ENTRIES_MIN,
  TICK_PUTS_MAX,
  TICK_USERS_MIN,
  USER_QUEUE_MAX,
} from '../limits.ts'
import type { Batch } from './batches.ts'
import { drop, type HopEffect, type HopPorts } from './types.ts'
import type { HopUsers } from './users.ts'

/** A box begins with a KEM ciphertext, so this many bytes identify it. */
const BOX_PREFIX_BYTES = 32
/** An empty box is padded to zeros on the wire, which is how a user recognizes cover traffic. */
const COVER = new Uint8Array()

export interface LayerRules {
  readonly hasUsers: boolean
  /** How many cells one peer may add to a batch. */
  readonly cellsPerSenderMax: number
  acceptsCellsFrom(peer: PeerId): boolean
  receiveCell(batch: Batch, cell: Cell): HopEffect[]
  passOn(batch: Batch, currentTick: number): HopEffect[]
}

export function createLayerRules(ports: HopPorts, users: HopUsers): LayerRules {
  switch (ports.layer) {
    case 'entry':
      return {
        hasUsers: true,
        cellsPerSenderMax: 1,
        acceptsCellsFrom: (peer) => users.has(peer),
        receiveCell: addUnopened,
        passOn: (batch, currentTick) => [
          ...forwardAsEntry(batch, ports.nextHops()),
          ...reportStatus(ports, users, currentTick),
        ],
      }

    case 'middle':
      return {
        hasUsers: false,
        cellsPerSenderMax: HOP_CELLS_MAX,
        acceptsCellsFrom: (peer) => ports.findLayer(peer) === 'entry',
        receiveCell: openUnlessReplayed,
        passOn: (batch) => forwardAsMiddle(batch, ports.nextHops()),
      }

    case 'delivery':
      return {
        hasUsers: true,
        cellsPerSenderMax: HOP_CELLS_MAX,
        acceptsCellsFrom: (peer) => ports.findLayer(peer) === 'middle',
        receiveCell: openUnlessReplayed,
        passOn: (batch) => deliver(batch, users),
      }
  }
}

/** An entry hop has no box of its own to open. The cell names the middle hop. */
function addUnopened(batch: Batch, { next, box }: Cell): HopEffect[] {
  if (next !== undefined) {
    batch.contents.push({ kind: 'forward', to: next, box })
  }

  return []
}

function openUnlessReplayed(batch: Batch, cell: Cell): HopEffect[] {
  // A replayed box would stand out as two cells with the same destination.
  const prefix = toBase64url(cell.box.subarray(0, BOX_PREFIX_BYTES))
  if (batch.boxPrefixes.has(prefix)) {
    return [drop('replayed')]
  }

  batch.boxPrefixes.add(prefix)
  return [{ kind: 'open', cell }]
}

function forwardAsEntry(batch: Batch, middleHops: readonly PeerId[]): HopEffect[] {
  // With so few cells, shuffling would not hide who sent which.
  if (batch.contents.length < TICK_USERS_MIN) {
    return batch.contents.map(() => drop('too-few-peers'))
  }

  const batchEnds = middleHops.map((hop) => send(hop, { kind: 'batchEnd', tick: batch.sentTick }))
  return [...forward(batch, middleHops), ...batchEnds]
}

/** Tells each user what it needs in order to judge whether its route through us is safe. */
function reportStatus(ports: HopPorts, users: HopUsers, currentTick: number): HopEffect[] {
  const status: EntryStatus = {
    kind: 'status',
    activeUserCount: users.countActive(currentTick),
    // A user may not compare them until its next tick begins, and the directory can change then.
    directoryDigests: [currentTick, currentTick + 1].map((tick) => ports.directoryDigestAt(tick)),
    reachableMiddles: ports.nextHops(),
  }

  return users.all.map(({ id }) => send(id, status))
}

function forwardAsMiddle(batch: Batch, deliveryHops: readonly PeerId[]): HopEffect[] {
  // If all cells came from a single entry hop, nothing else would be mixed in, and that hop could
  // follow its users' cells through us.
  const hasEnoughEntryHops = batch.finishedEntryHops.size >= TICK_ENTRIES_MIN
  if (!hasEnoughEntryHops) {
    return batch.contents.map(() => drop('too-few-peers'))
  }

  return forward(batch, deliveryHops)
}

function forward({ sentTick, contents }: Batch, nextHops: readonly PeerId[]): HopEffect[] {
  return contents.map((content) =>
    content.kind === 'forward' && nextHops.includes(content.to)
      ? sendCell(content.to, sentTick, content.box)
      : drop('unknown-peer'),
  )
}

/**
 * Queues or stores the envelopes, and sends each user exactly one cell: an envelope or else cover.
 */
function deliver({ sentTick, contents }: Batch, users: HopUsers): HopEffect[] {
  const queues = new Map(users.all.map(({ mailbox, queue }) => [mailbox, queue]))

  const drops = contents
    .filter((content) => content.kind === 'handOver')
    .flatMap(({ mailbox, envelope }) => enqueue(queues.get(mailbox), envelope))
  const stores = contents
    .filter((content) => content.kind === 'store')
    .map((store, index) => (index < TICK_PUTS_MAX ? store : drop('rate-limited')))
  const cells = users.all.map(({ id, queue }) => sendCell(id, sentTick, queue.shift() ?? COVER))

  return [...cells, ...stores, ...drops]
}

/** Adds an envelope to a user's queue, or returns the effect that reports why it was dropped. */
function enqueue(queue: Uint8Array[] | undefined, envelope: Uint8Array): HopEffect[] {
  if (queue === undefined) {
    return [drop('unknown-peer')]
  }

  // Users test their hops by sending messages to themselves. An envelope that looks like cover
  // would delay such a test for no visible reason, and the user would blame its hops.
  if (isCover(envelope)) {
    return [drop('malformed')]
  }

  if (queue.length >= USER_QUEUE_MAX) {
    return [drop('too-much-held')]
  }

  queue.push(envelope)
  return []
}

function sendCell(to: PeerId, sentTick: number, box: Uint8Array): HopEffect {
  return send(to, { kind: 'cell', tick: sentTick, next: undefined, box })
}

function send(to: PeerId, frame: RouteFrame): HopEffect {
  return { kind: 'send', to, frame }
}
