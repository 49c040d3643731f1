// The application that runs in each simulated page. It uses only the public API, and records its
// calls and the events that it receives. contract.ts checks those records.

import type {
  ByteStream,
  Priority,
  ReadyRoom,
  ReadyWaypost,
  RoomPeer,
  WaypostError,
} from '../../../client/index.ts'
import type { Page } from './platform/network.ts'

/** docs/guarantees.md (4) */
export const DEFAULT_TIMEOUT_MS = 30_000
export const CHANNELS = ['chat', 'moves'] as const
export const NEVER = Number.POSITIVE_INFINITY

export interface Presence {
  /** Incremented whenever the client's presence changes. */
  readonly version: number
}

/** A call of the API that returns a promise. */
export interface Call {
  readonly client: Client
  readonly what: string
  readonly timeoutMs: number
  readonly startedAtMs: number
  readonly startedAtAwakeMs: number
  settledAtMs: number
  error: WaypostError | undefined
  /** True if the page received no bytes at all between the call and its result. */
  wasCutOff: boolean
}

export interface MessagePlan {
  readonly kind: 'send' | 'request' | 'stream'
  /** Undefined for a message to the whole room. */
  readonly to: RoomPeer<Presence> | undefined
  readonly channel: (typeof CHANNELS)[number]
  readonly priority: Priority
  readonly timeoutMs: number | undefined
  readonly bytes: number
  /** How long the listener takes to handle this message. */
  readonly workMs: number
}

export interface Message extends MessagePlan {
  readonly number: number
  readonly from: Membership
  /**
   * The intended recipients. Each is represented by its latest `Membership` at the time of sending.
   */
  readonly audience: readonly Membership[]
  /** True if the room was connected and had no other peers when the call began or resolved. */
  wasRoomEmpty: boolean
  /** True if the sender's room was offline when the call began. */
  readonly wasOffline: boolean
  readonly receivers: Set<Client>
  readonly call: Call
}

/** Reports events to the contract checker. */
export interface Observer {
  readonly clients: ReadonlyMap<string, Client>
  readonly messages: Message[]
  started(call: Call): void
  settled(call: Call): void
  received(membership: Membership, number: number, from: RoomPeer<Presence>): void
  joined(membership: Membership): void
  missedUnknownSender(membership: Membership): void
  peerEvent(
    membership: Membership,
    event: 'join' | 'update' | 'leave' | 'missed',
    peer: RoomPeer<Presence>,
  ): void
  ended(membership: Membership): void
}

interface Payload {
  readonly number: number
  readonly padding: Uint8Array
}

export class Client {
  readonly page: Page
  readonly observer: Observer
  readonly memberships: Membership[] = []
  /** Undefined until `connect` has resolved. */
  waypost: ReadyWaypost | undefined
  endedAtMs = NEVER
  presenceVersion = 0

  constructor(page: Page, observer: Observer) {
    this.page = page
    this.observer = observer
  }

  get nowMs(): number {
    return this.page.stage.world.nowMs
  }

  get isRunning(): boolean {
    return this.waypost !== undefined && this.endedAtMs === NEVER
  }

  lastMembership(room: string): Membership | undefined {
    return this.memberships.findLast(({ name }) => name === room)
  }

  log(what: string): void {
    this.page.stage.log?.(this.page.name, what)
  }

  /** Records a call and its outcome. If the call succeeds, its result is passed to `then`. */
  call<Result>(
    what: string,
    timeoutMs: number,
    start: () => Promise<Result>,
    then?: (result: Result) => void,
    otherwise?: () => void,
  ): Call {
    const { page } = this
    const call: Call = {
      client: this,
      what,
      timeoutMs,
      startedAtMs: this.nowMs,
      startedAtAwakeMs: page.awakeMs,
      settledAtMs: NEVER,
      error: undefined,
      wasCutOff: false,
    }

    const settle = (error?: WaypostError) => {
      call.settledAtMs = this.nowMs
      call.error = error
      call.wasCutOff = page.receivedAtMs < call.startedAtMs
      page.stage.log?.(
        page.name,
        `${what} ${error ? `rejects with ${error.code}: ${error.message}` : 'resolves'}`,
      )
      this.observer.settled(call)
    }

    this.log(what)
    this.observer.started(call)
    start().then(
      (result) => {
        settle()
        then?.(result)
      },
      (error) => {
        settle(error)
        otherwise?.()
      },
    )

    return call
  }

  close(): void {
    this.#end()
    this.call('close()', DEFAULT_TIMEOUT_MS, () => (this.waypost as ReadyWaypost).close())
  }

  crash(): void {
    this.page.isDead = true
    this.#end()
  }

  #end(): void {
    this.endedAtMs = Math.min(this.endedAtMs, this.nowMs)
    for (const membership of this.memberships) {
      membership.end()
    }
  }
}

export interface VisitPlan {
  readonly name: string
  readonly password: string | undefined
  /** Delay between joining and adding the message listeners. */
  readonly listensAfterMs: number
}

/** One membership of a client in a room, from the call to `room` until the client leaves. */
export class Membership {
  readonly client: Client
  readonly name: string
  readonly plan: VisitPlan
  readonly startedAtMs: number
  /** Undefined until the room is ready. */
  room: ReadyRoom<Presence> | undefined
  joinedAtMs = NEVER
  endedAtMs = NEVER
  readonly join: Call

  constructor(client: Client, plan: VisitPlan) {
    const { name, password } = plan
    this.client = client
    this.name = name
    this.plan = plan
    this.startedAtMs = client.nowMs
    client.memberships.push(this)

    const presence = { version: ++client.presenceVersion }
    const options = { presence, password, timeoutMs: DEFAULT_TIMEOUT_MS }
    this.join = client.call(
      `join(${name})`,
      DEFAULT_TIMEOUT_MS,
      () => (client.waypost as ReadyWaypost).room<Presence>(name, options).ready,
      (room) => this.#joined(room),
      () => this.end(),
    )
  }

  get isOpen(): boolean {
    return this.room !== undefined && this.endedAtMs === NEVER
  }

  updatePresence(): void {
    const version = ++this.client.presenceVersion
    this.client.log(`updatePresence(${version}) in ${this.name}`)

    if (this.room?.state !== 'closed') {
      this.room?.updatePresence({ version })
    }
  }

  leave(): void {
    this.end()
    this.client.call(`close(${this.name})`, DEFAULT_TIMEOUT_MS, () =>
      (this.room as ReadyRoom<Presence>).close(),
    )
  }

  end(): void {
    if (this.endedAtMs !== NEVER) {
      return
    }

    this.endedAtMs = this.client.nowMs
    this.client.observer.ended(this)
  }

  send(plan: MessagePlan): void {
    const { client } = this
    const { messages, clients } = client.observer
    const room = this.room as ReadyRoom<Presence>
    const { kind, to, channel, priority, timeoutMs } = plan
    const number = messages.length
    const audience = (to ? [to] : room.peers).map(
      ({ id }) => clients.get(id)?.lastMembership(this.name) as Membership,
    )
    const isEmpty = () => room.state === 'online' && room.peers.length === 0
    const wasEmpty = isEmpty()
    const target = to ? audience[0]?.client.page.name : 'everyone'
    const what = `${kind} #${number} to ${target} (${this.name}, ${channel}, ${priority})`

    // A stream is opened, written and closed, and each step has its own timeout.
    const limitMs = kind === 'stream' ? 3 * DEFAULT_TIMEOUT_MS : (timeoutMs ?? DEFAULT_TIMEOUT_MS)
    const call = client.call(
      what,
      limitMs,
      () => this.#transmit(number, plan),
      () => {
        message.wasRoomEmpty = wasEmpty || isEmpty()
      },
    )

    const message: Message = {
      ...plan,
      number,
      from: this,
      audience,
      wasRoomEmpty: false,
      wasOffline: this.room?.state === 'offline',
      receivers: new Set(),
      call,
    }

    messages.push(message)
  }

  async #transmit(number: number, plan: MessagePlan): Promise<void> {
    const { kind, to, channel: name, priority, timeoutMs, bytes } = plan
    const channel = (this.room as ReadyRoom<Presence>).channel<Payload, number>(name)
    const payload = { number, padding: new Uint8Array(bytes) }
    const options = { priority, ...(timeoutMs && { timeoutMs }) }

    if (to === undefined) {
      await channel.send(payload, options)
    } else if (kind === 'send') {
      await channel.send(payload, { ...options, to })
    } else if (kind === 'request') {
      const reply = await channel.request(payload, { ...options, to })
      if (reply !== number) {
        this.client.page.stage.violation('wrong reply', `request #${number} got ${reply}`)
      }
    } else {
      const writer = (await channel.open({ to })).writable.getWriter()
      await Promise.all([
        writer.write(Uint8Array.of(number >> 8, number)),
        writer.write(payload.padding),
        writer.close(),
      ])
    }
  }

  #joined(room: ReadyRoom<Presence>): void {
    const { observer, page } = this.client
    if (this.endedAtMs !== NEVER) {
      return
    }

    this.room = room
    this.joinedAtMs = this.client.nowMs

    for (const peer of room.peers) {
      observer.peerEvent(this, 'join', peer)
    }

    observer.joined(this)

    for (const event of ['join', 'update', 'leave'] as const) {
      room.on(event, (peer) => observer.peerEvent(this, event, peer))
    }

    room.on('missed', (peer) =>
      peer ? observer.peerEvent(this, 'missed', peer) : observer.missedUnknownSender(this),
    )
    room.on('state', (state, error) => {
      this.client.log(`${this.name} is ${state} ${error?.message ?? ''}`)

      if (state !== 'closed' || this.endedAtMs !== NEVER) {
        return
      }

      page.stage.violation('gave up', `${this.name} closed at ${page.name}: ${error?.message}`)
    })

    if (this.plan.listensAfterMs === 0) {
      this.#listen(room)
    } else {
      page.after(this.plan.listensAfterMs, () => this.isOpen && this.#listen(room))
    }
  }

  #listen(room: ReadyRoom<Presence>): void {
    const { observer, page } = this.client
    for (const name of CHANNELS) {
      const channel = room.channel<Payload, number>(name)
      channel.on('message', ({ number, padding }, { from }) => {
        const { bytes, workMs } = observer.messages[number] as Message
        if (padding.length !== bytes) {
          page.stage.violation('corrupted', `#${number} has ${padding.length} bytes`)
        }

        observer.received(this, number, from)
        return workMs === 0
          ? number
          : new Promise<number>((resolve) => page.after(workMs, () => resolve(number)))
      })

      channel.on('stream', (stream, { from }) => void this.#read(stream, from))
    }
  }

  async #read(stream: ByteStream, from: RoomPeer<Presence>): Promise<void> {
    const { observer, page } = this.client
    const reader = stream.readable.getReader()
    const head: number[] = []
    let length = 0

    try {
      for (let next = await reader.read(); !next.done; next = await reader.read()) {
        head.push(...next.value.subarray(0, 2))
        length += next.value.length
      }
    } catch (error) {
      // If the sender's call for this stream succeeded, the checker will report the stream as lost.
      return this.client.log(`reading a stream fails: ${error}`)
    }

    const number = ((head[0] ?? 0) << 8) | (head[1] ?? 0)
    if (observer.messages[number]?.bytes === length - 2) {
      observer.received(this, number, from)
    } else {
      page.stage.violation('corrupted', `a stream ended at ${page.name} after ${length} bytes`)
    }

    await stream.writable
      .close()
      .catch((error) => this.client.log(`closing a stream fails: ${error}`))
  }
}
