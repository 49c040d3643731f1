// A simulated network of real hop and sender machines, advanced one tick at a time. Frames arrive
// within their tick. Boxes are just labels for their content, because real encryption would
// dominate the run time.
//
// This does not use test/sim/simulator.ts, because the protocol runs in synchronous rounds. Each
// tick moves the cells through the layers in a fixed order, so there are no future events to queue.

import { type PeerId, peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import type { BoxContent, Payload } from '../../../../protocol/experimental/private/crypto/boxes.ts'
import {
  type Hop,
  LAYERS,
  type Layer,
} from '../../../../protocol/experimental/private/directory.ts'
import type { RouteFrame } from '../../../../protocol/experimental/private/frames.ts'
import { HopMachine } from '../../../../protocol/experimental/private/hop/machine.ts'
import type { HopInput } from '../../../../protocol/experimental/private/hop/types.ts'
import {
  HOP_LIFETIME_TICKS,
  POLL_TICKS,
  SEND_TIMEOUT_TICKS,
  WARM_UP_TICKS,
} from '../../../../protocol/experimental/private/limits.ts'
import { SenderMachine } from '../../../../protocol/experimental/private/sender/machine.ts'
import type {
  CellOrder,
  Outgoing,
  SenderInput,
} from '../../../../protocol/experimental/private/sender/types.ts'
import { Random } from '../../../sim/random.ts'

export const TICK_MS = 5_000
/** The digest of the hop list that all peers share. */
const LIST = Uint8Array.of(1)

export interface Message {
  readonly from: SimUser
  readonly to: SimUser
  readonly sentAtMs: number
  arrivedAtMs?: number
  outcome?: 'relay' | 'mailbox' | 'failed'
  settledAtMs?: number
  attempts: number
}

export interface Item extends Outgoing {
  readonly to: SimUser
  /** A receipt without a message only announces a new address. */
  readonly message?: Message | undefined
}

/**
 * A cell as its sender created it. Observers must use only the fields that they could really see.
 */
export interface SentCell extends CellOrder<Item> {
  readonly user: SimUser
}

export interface SimUser {
  readonly id: PeerId
  readonly machine: SenderMachine<Item>
  /** The last known delivery hop of each of this user's contacts. */
  readonly known: Map<SimUser, PeerId>
  isOffline: boolean
}

export interface SimHop extends Hop {
  readonly machine: HopMachine
  readonly startTick: number
  endTick?: number
  /** Changes or drops what a hostile hop sends. */
  tamper?: (frame: RouteFrame) => RouteFrame | undefined
}

export interface NetworkSetup {
  readonly seed: number
  readonly users: number
  readonly hopsOfLayer?: number
  /** The chance that a user misses a tick. */
  readonly misses?: number
}

/**
 * A placeholder for a box or an envelope. The bytes of each label are unique, as those of a
 * ciphertext would be.
 */
class Label extends Uint8Array {
  content?: BoxContent
  cell?: SentCell
  delivery?: PeerId | undefined
  /** Hops read only the beginning of a box, and a label is shorter than that anyway. */
  override subarray(): this {
    return this
  }
}

export class SimNetwork {
  tick = 1_000
  readonly random: Random
  readonly hops = new Map<PeerId, SimHop>()
  readonly users = new Map<PeerId, SimUser>()
  readonly messages: Message[] = []
  /** Called for each cell on a link. `cell` is undefined for cover traffic from a delivery hop. */
  onCell: (from: PeerId, to: PeerId, tick: number, cell: SentCell | undefined) => void = () => {}
  onPut: (cell: SentCell) => void = () => {}
  readonly #misses: number
  readonly #items = new Map<Message, Item>()
  #listed: readonly Hop[] = []
  #stored: Message[] = []
  #labels = 0

  constructor({ seed, users, hopsOfLayer = 3, misses = 0 }: NetworkSetup) {
    this.random = new Random(seed)
    this.#misses = misses

    for (const layer of LAYERS) {
      for (let i = 0; i < hopsOfLayer; i++) {
        this.addHop(layer, 0)
      }
    }

    for (let i = 0; i < users; i++) {
      this.addUser()
    }
  }

  addHop(layer: Layer, startTick = this.tick): SimHop {
    const next = LAYERS[LAYERS.indexOf(layer) + 1]
    const machine = new HopMachine({
      layer,
      tickMs: TICK_MS,
      usersMax: 250,
      random: () => this.random.unit(),
      directoryDigestAt: () => LIST,
      findLayer: (peer) => this.hops.get(peer)?.layer,
      nextHops: () => (next === undefined ? [] : this.living(next).map(({ id }) => id)),
    })

    const hop = { id: this.#newId(), layer, asn: 0, country: '', users: 0, machine, startTick }
    this.hops.set(hop.id, hop)
    return hop
  }

  addUser(trusted: readonly PeerId[] = [], list: Uint8Array = LIST): SimUser {
    const id = this.#newId()
    const random = () => this.random.unit()
    const ports = {
      self: id,
      tickMs: TICK_MS,
      random,
      trusted,
      ranking: [],
      hopsAt: () => this.#listed,
      isOurConnectionUp: () => true,
      directoryDigestAt: () => list,
    }

    const user = { id, machine: new SenderMachine<Item>(ports), known: new Map(), isOffline: false }
    this.users.set(id, user)
    return user
  }

  living(layer: Layer): SimHop[] {
    return [...this.hops.values()].filter((hop) => hop.layer === layer && hop.endTick === undefined)
  }

  /**
   * Closes a hop. Its users are notified unless it crashes, and the directory keeps listing it for
   * a while.
   */
  closeHop(hop: SimHop, crashes = false): void {
    hop.endTick = this.tick
    if (!crashes) {
      for (const user of this.users.values()) {
        this.#dispatch(user, { kind: 'hopLeft', hop: hop.id })
      }
    }
  }

  /**
   * Sends a message at a random moment of the current tick. The first message to a peer uses that
   * peer's current address.
   */
  send(from: SimUser, to: SimUser): Message {
    if (!from.known.has(to)) {
      from.known.set(to, to.machine.hopAt('delivery') ?? to.id)
    }

    const message = { from, to, sentAtMs: (this.tick + this.random.unit()) * TICK_MS, attempts: 0 }
    this.messages.push(message)
    this.#items.set(
      message,
      this.#add(from, to, 'message', message, message.sentAtMs + SEND_TIMEOUT_TICKS * TICK_MS),
    )

    return message
  }

  /** Sends an envelope that gets no receipt. */
  sendJunk(from: SimUser, to: SimUser): void {
    from.known.set(to, to.machine.hopAt('delivery') ?? to.id)
    this.#add(from, to, 'receipt')
  }

  run(ticks: number, each: () => void = () => {}): void {
    for (let i = 0; i < ticks; i++) {
      this.#step()
      each()
    }
  }

  /** Runs until all online users have been ready for a while. */
  warmUp(): this {
    for (let calm = 0, left = 600; calm < 2 * POLL_TICKS; left--) {
      if (left === 0) {
        throw new Error('the users did not become ready in time')
      }

      this.#step()
      calm = [...this.users.values()].every(
        ({ machine, isOffline }) => machine.isReady || isOffline,
      )
        ? calm + 1
        : 0
    }

    return this
  }

  #step(): void {
    this.tick++

    if (this.tick % POLL_TICKS === 0) {
      this.#poll()
    }

    for (const hop of this.hops.values()) {
      this.#dispatchToHop(hop, { kind: 'wake' })
    }

    for (const user of this.users.values()) {
      if (this.random.chance(this.#misses)) {
        continue
      }

      const before = user.machine.hopAt('delivery')
      this.#dispatch(user, { kind: 'wake' })

      if (before !== user.machine.hopAt('delivery')) {
        for (const to of user.known.keys()) {
          this.#add(user, to, 'receipt')
        }
      }
    }
  }

  #poll(): void {
    for (const [id, { endTick = this.tick }] of this.hops) {
      if (this.tick - endTick > HOP_LIFETIME_TICKS) {
        this.hops.delete(id)
      }
    }

    const warm = [...this.hops.values()].filter(
      ({ startTick }) => this.tick - startTick >= WARM_UP_TICKS,
    )
    this.#listed = warm.map((hop) => ({ ...hop, users: hop.machine.activeUserCount }))

    for (const message of this.#stored.splice(0)) {
      this.#settle(message, 'mailbox')
    }
  }

  #add(
    from: SimUser,
    to: SimUser,
    kind: Item['kind'],
    message?: Message,
    deadlineMs = (this.tick + 24) * TICK_MS,
  ): Item {
    const item = {
      kind,
      to,
      message,
      deadlineMs,
      getRecipientHop: () => from.known.get(to) as PeerId,
    }
    this.#dispatch(from, { kind: 'add', item })
    return item
  }

  #settle(message: Message, outcome: NonNullable<Message['outcome']>): void {
    const item = this.#items.get(message)
    if (item === undefined) {
      return
    }

    this.#items.delete(message)
    Object.assign(message, { outcome, settledAtMs: this.tick * TICK_MS })
    this.#dispatch(message.from, { kind: 'remove', item })
  }

  #dispatch(user: SimUser, input: SenderInput<Item>): void {
    if (user.isOffline) {
      return
    }

    for (const effect of user.machine.receive(input, this.tick * TICK_MS)) {
      if (effect.kind === 'sendHello') {
        this.#dispatchToHop(this.hops.get(effect.to), {
          kind: 'hello',
          from: user.id,
          mailbox: user.id,
        })
      } else if (effect.kind === 'sendCell') {
        this.#sendCell({ ...effect, user })
      } else if (effect.item.kind === 'message') {
        this.#settle(effect.item.message as Message, 'failed')
      }
    }
  }

  #sendCell(cell: SentCell): void {
    const { user, cargo, tick } = cell
    const envelope = this.#label({ cell, delivery: user.machine.hopAt('delivery') })
    let content: Payload =
      cargo === 'loop' ? { kind: 'handOver', mailbox: user.id, envelope } : { kind: 'cover' }

    if (typeof cargo !== 'string') {
      const mailbox = cargo.item.to.id
      content =
        cargo.destination === 'recipient'
          ? { kind: 'handOver', mailbox, envelope }
          : { kind: 'store', mailbox, putBody: envelope }

      if (cargo.item.kind === 'message') {
        ;(cargo.item.message as Message).attempts++
      }
    }

    const box = this.#label({
      cell,
      content: { kind: 'forward', to: cell.deliveryHop, box: this.#label({ cell, content }) },
    })
    this.#carry(user.id, cell.entryHop, { kind: 'cell', tick, next: cell.middleHop, box })
  }

  #dispatchToHop(hop: SimHop | undefined, input: HopInput): void {
    if (hop === undefined || hop.endTick !== undefined) {
      return
    }

    for (const effect of hop.machine.receive(input, this.tick * TICK_MS)) {
      if (effect.kind === 'open') {
        this.#dispatchToHop(hop, {
          kind: 'opened',
          tick: effect.cell.tick,
          content: (effect.cell.box as Label).content,
        })
      } else if (effect.kind === 'send') {
        this.#carry(hop.id, effect.to, hop.tamper ? hop.tamper(effect.frame) : effect.frame)
      } else if (effect.kind === 'store' && hop.tamper === undefined) {
        this.#put((effect.putBody as Label).cell as SentCell)
      }
    }
  }

  #put(cell: SentCell): void {
    this.onPut(cell)
    const message = (cell.cargo as { item: Item }).item.message as Message
    this.#stored.push(message)

    if (!message.to.isOffline) {
      this.#receive(message.to, cell, cell.user.machine.hopAt('delivery'))
    }
  }

  #carry(from: PeerId, to: PeerId, frame: RouteFrame | undefined): void {
    const [hop, user] = [this.hops.get(to), this.users.get(to)]
    if (frame?.kind === 'batchEnd') {
      this.#dispatchToHop(hop, { ...frame, from })
    }

    if (frame?.kind === 'status' && user !== undefined) {
      this.#dispatch(user, { kind: 'entryStatus', from, status: frame })
    }

    if (frame?.kind !== 'cell') {
      return
    }

    const { cell, delivery } = frame.box as Label
    this.onCell(from, to, frame.tick, cell)

    if (user === undefined || user.isOffline) {
      return this.#dispatchToHop(hop, { kind: 'cell', from, cell: frame })
    }

    if (cell?.cargo === 'loop') {
      this.#dispatch(user, { kind: 'loopReturned', from, sentTick: cell.tick })
    } else {
      this.#dispatch(user, { kind: 'cellReceived', from, hasEnvelope: cell !== undefined })
    }

    if (cell !== undefined) {
      this.#receive(user, cell, delivery)
    }
  }

  #receive(user: SimUser, { cargo, user: from }: SentCell, delivery: PeerId | undefined): void {
    if (typeof cargo === 'string') {
      return
    }

    if (delivery !== undefined) {
      user.known.set(from, delivery)
    }

    const { kind, message } = cargo.item
    if (message === undefined) {
      return
    }

    if (kind === 'receipt') {
      return this.#settle(message, 'relay')
    }

    message.arrivedAtMs ??= this.tick * TICK_MS

    if (user.known.has(from)) {
      this.#add(user, from, 'receipt', message)
    }
  }

  #label(parts: Pick<Label, 'cell' | 'content' | 'delivery'>): Label {
    const number = ++this.#labels
    const label = Object.assign(new Label(4), parts)
    label.set([number, number >> 8, number >> 16, number >> 24])

    return label
  }

  #newId(): PeerId {
    return peerIdText(this.random.bytes(32))
  }
}
