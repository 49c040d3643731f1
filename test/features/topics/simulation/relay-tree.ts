// The relay objects of one simulated topic. Each runs the real machine and is located at the centre
// of its region.

import { ROOT, regionOfNode } from '../../../../protocol/features/topics/address.ts'
import type { TopicFrame } from '../../../../protocol/features/topics/frames.ts'
import {
  CRASH_CHECK_MS,
  RELAY_CALL_TIMEOUT_MS,
  type RelaySettings,
  TOPIC_LIMITS,
  WRITE_MS,
} from '../../../../protocol/features/topics/relay/limits.ts'
import { Relay } from '../../../../protocol/features/topics/relay/machine.ts'
import type {
  Redirect,
  StoredTree,
  Tally,
} from '../../../../protocol/features/topics/relay/tree.ts'
import type {
  RelayAttachment,
  RelayEffect,
  RelayInput,
} from '../../../../protocol/features/topics/relay/types.ts'
import { centreOf, oneWayMs, type Position } from '../../../sim/latency.ts'
import { isForged } from '../toy-messages.ts'
import { type TimeWheel, WheelAlarm } from './time-wheel.ts'

/** A subscriber's end of its socket. */
export interface RelayClient {
  readonly name: string
  readonly peer: string
  readonly address: string
  readonly place: Position
  object: RelayObject | undefined
  fromRelay(frames: readonly TopicFrame[]): void
  relayClosed(): void
  gotGroups(count: number): void
}

const CALL_MS = 1

export class RelayTree {
  readonly objects = new Map<string, RelayObject>()
  readonly wheel: TimeWheel
  readonly settings: RelaySettings
  isUp = true
  #home: Position | undefined

  constructor(wheel: TimeWheel, settings: Partial<RelaySettings> = {}) {
    this.wheel = wheel
    this.settings = { ...TOPIC_LIMITS, ...settings }
  }

  objectOf(node: string): RelayObject {
    const region = regionOfNode(node)
    const object =
      this.objects.get(node) ??
      new RelayObject(this, node, region ? centreOf(region) : (this.#home as Position))
    this.objects.set(node, object)

    return object
  }

  /**
   * Connects a client by following redirects as the Worker does, but without the Worker's cache.
   * Returns false while the edge is down.
   */
  join(client: RelayClient): boolean {
    if (!this.isUp) {
      return false
    }

    const { nowMs } = this.wheel
    const { region } = client.place
    this.#home ??= centreOf(region)

    let object = this.objectOf(ROOT)
    let redirect: Redirect | undefined

    for (;;) {
      const next = object.machine.placeSubscriber({ region, redirect }, nowMs)
      if (next === undefined) {
        break
      }

      object.dispatch({ kind: 'wake' })
      redirect = next
      object = this.objectOf(next.node)
    }

    client.object = object
    const { peer, name: connectionId, address } = client
    const subscriber = { peer, connectionId, region, address, joinedAtMs: nowMs, paidUntilMs: 0 }
    object.write(
      [client],
      [
        {
          kind: 'welcome',
          nowMs,
          node: object.machine.tree.node,
          edgeKey: new Uint8Array(),
          pass: '',
        },
      ],
    )

    object.dispatch({ kind: 'join', socket: client, subscriber, outside: redirect?.outside })
    return true
  }

  stop(): void {
    this.isUp = false
    for (const object of this.objects.values()) {
      object.restart()
    }
  }
}

export class RelayObject {
  machine: Relay<RelayClient>
  readonly place: Position
  /** If true, calls to the object fail, but its sockets stay open. */
  isUnreachable = false
  stored: StoredTree | undefined
  readonly #tree: RelayTree
  readonly #node: string
  readonly #alarm: WheelAlarm
  readonly #attachments = new WeakMap<RelayClient, RelayAttachment>()
  /** When the last write was sent. Later writes must not overtake it. */
  #writtenAtMs = 0
  #calls = 0

  constructor(tree: RelayTree, node: string, place: Position) {
    this.#tree = tree
    this.#node = node
    this.place = place
    this.#alarm = new WheelAlarm(tree.wheel, () => this.dispatch({ kind: 'wake' }))
    this.machine = this.#start([])
  }

  /** True if the object has no timer and awaits no reply. */
  get isIdle(): boolean {
    return this.machine.wakeAtMs === undefined && this.#calls === 0
  }

  /** Simulates a crash, which loses memory and sockets but keeps the stored row. */
  restart(): void {
    if (this.machine.needsAlarm) {
      this.#tree.wheel.after(CRASH_CHECK_MS, () => this.dispatch({ kind: 'wake' }))
    }

    for (const client of this.machine.subscribers.keys()) {
      this.#close(client)
    }

    this.machine = this.#start([])
    this.#calls = 0
    this.#alarm.set(undefined)
  }

  /** Simulates hibernation, which loses memory but keeps sockets and the stored row. */
  hibernate(): void {
    this.machine = this.#start([...this.machine.subscribers.keys()])
  }

  send(socket: RelayClient, frames: readonly TopicFrame[], leavesAtMs: number): void {
    this.#tree.wheel.at(leavesAtMs + oneWayMs(socket.place, this.place), () => {
      for (const frame of frames) {
        this.dispatch({ kind: 'frame', socket, frame, maySend: true })
      }
    })
  }

  dispatch(input: RelayInput<RelayClient>): void {
    if (input.kind === 'reply') {
      this.#calls--
    } else if (input.kind === 'join') {
      this.#attachments.set(input.socket, { subscriber: input.subscriber })
    }

    for (const effect of this.machine.receive(input, this.#tree.wheel.nowMs)) {
      this.#perform(effect)
    }

    this.#alarm.set(this.machine.wakeAtMs)
  }

  write(clients: readonly RelayClient[], frames: readonly TopicFrame[]): void {
    const { wheel } = this.#tree
    let atMs = Math.max(wheel.nowMs, this.#writtenAtMs)

    for (const client of clients) {
      atMs += WRITE_MS
      wheel.at(
        atMs + oneWayMs(this.place, client.place),
        () => client.object === this && client.fromRelay(frames),
      )
    }

    this.#writtenAtMs = atMs
  }

  #start(clients: readonly RelayClient[]): Relay<RelayClient> {
    const { settings } = this.#tree
    const attachments = clients.map(
      (client) => [client, this.#attachments.get(client) as RelayAttachment] as const,
    )

    return new Relay({
      node: this.#node,
      nowMs: this.#tree.wheel.nowMs,
      settings,
      unreadBytes: () => 0,
      attachments,
      stored: this.stored,
    })
  }

  /** Simulates a reset of the client's connection. */
  reset(client: RelayClient): void {
    this.#close(client)
    this.dispatch({ kind: 'leave', socket: client })
  }

  #close(client: RelayClient): void {
    client.object = undefined
    this.#tree.wheel.after(oneWayMs(this.place, client.place), () => client.relayClosed())
  }

  #perform(effect: RelayEffect<RelayClient>): void {
    switch (effect.kind) {
      case 'write':
        return this.write(effect.sockets, effect.frames)
      case 'verifyCertificate':
        return this.dispatch({ ...effect, kind: 'certificateVerified' })
      case 'verifyMessage':
        if (!isForged(effect.message)) {
          return this.dispatch({ ...effect, kind: 'messageVerified' })
        }
        return this.reset(effect.socket)
      case 'sendGroups':
        return effect.socket.gotGroups(effect.count)
      case 'call':
        return this.#call(effect)
      case 'saveAttachment':
        this.#attachments.set(effect.socket, effect.attachment)
        return
      case 'saveTree':
        this.stored = effect.stored
        return
      case 'close':
        return this.#close(effect.socket)
    }
  }

  #call({ to, call }: Extract<RelayEffect<RelayClient>, { kind: 'call' }>): void {
    const tree = this.#tree
    const { wheel } = tree
    const other = tree.objectOf(to)
    const { machine } = this

    // An object that has restarted gets no replies to its earlier calls.
    const reply = (tally?: Tally) =>
      machine === this.machine && this.dispatch({ kind: 'reply', from: to, call, tally })
    this.#calls++

    const wayMs = CALL_MS + oneWayMs(this.place, other.place)
    wheel.after(wayMs, () => {
      if (other.isUnreachable || !tree.isUp) {
        return wheel.after(2 * RELAY_CALL_TIMEOUT_MS, () => reply())
      }

      const callee = other.machine
      const earlier = other.#calls
      other.dispatch({ kind: 'call', call })

      const answer = (): unknown => {
        if (other.machine !== callee) {
          return reply()
        }

        // Like the real object, an object without subscribers replies only after it has forwarded
        // the call.
        if (callee.subscribers.size === 0 && other.#calls > earlier) {
          return wheel.after(CALL_MS, answer)
        }

        const tally = callee.replyTo(call, wheel.nowMs)
        return wheel.after(wayMs, () => reply(tally))
      }

      answer()
    })
  }
}
