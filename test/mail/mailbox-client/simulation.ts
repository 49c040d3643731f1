// A mailbox client connected to the real mailbox machine, in simulated time. The connection can
// break or go silent, the edge can restart, and the store can fail. Messages stay in flight until
// the test delivers them.
//
// This does not use test/sim/simulator.ts, because messages have no arrival time here. A property
// test chooses each delivery as a separate step, so that fast-check can shrink a failure to the
// shortest order of steps.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import { CLOSE_CODE_BASE, REFUSAL } from '../../../protocol/core/wire/frame-registry.ts'
import { encodeMail, type HelloFrame } from '../../../protocol/mail/frames.ts'
import { MailboxMachine } from '../../../protocol/mail/mailbox/machine.ts'
import type {
  EnvelopeEntry,
  EnvelopeStore,
  MailboxEffect,
  MailboxInput,
  StoredEnvelope,
} from '../../../protocol/mail/mailbox/types.ts'
import { START_MS } from '../../core/reconnecting-socket/fake-edge.ts'
import { DEFAULT_MAILBOX_CONFIG } from '../mailbox/mailbox.ts'
import { MemoryEnvelopeStore } from '../mailbox/memory-store.ts'
import { decodeMail } from '../wire/decode.ts'
import { idOf, numberOf } from './fake-mailbox.ts'
import type { MailboxClientEffect, MailboxClientInput } from './host.ts'
import { MailboxClientMachine } from './host.ts'

export const WINDOW = { envelopes: 3, bytes: 20_000 }
const TTL_MS = 30 * 86_400_000

type ToClient =
  { readonly bytes: Uint8Array } | { readonly text: string } | { readonly code: number }
type ToMailbox =
  { readonly hello: HelloFrame } | { readonly bytes: Uint8Array } | { readonly gone: true }

interface Connection {
  readonly socket: number
  readonly toClient: ToClient[]
  readonly toMailbox: ToMailbox[]
  /** If true, all messages on this connection are lost, and neither end notices. */
  silent: boolean
  /** The state that the mailbox stores with the socket. */
  state: Uint8Array
}

class FlakyStore implements EnvelopeStore {
  readonly #inner = new MemoryEnvelopeStore()
  failing = false

  load(): Iterable<EnvelopeEntry> {
    return this.#inner.load()
  }
  insert(envelope: StoredEnvelope): void {
    this.#check()
    this.#inner.insert(envelope)
  }
  remove(heads: readonly EnvelopeEntry[], counts: Metrics): void {
    this.#check()
    this.#inner.remove(heads, counts)
  }
  counts(): Metrics | undefined {
    return this.#inner.counts()
  }
  envelope(head: EnvelopeEntry): Uint8Array | undefined {
    this.#check()
    return this.#inner.envelope(head)
  }
  #check(): void {
    if (this.failing) {
      throw new Error('simulated storage failure')
    }
  }
}

export class World {
  nowMs = START_MS
  readonly store = new FlakyStore()
  readonly ownerSocket: MailboxClientMachine
  mailbox: MailboxMachine
  /** Envelopes that the mailbox confirmed with `stored`. */
  readonly stored = new Set<number>()
  readonly handed: number[] = []
  /** Envelopes that were delivered but not yet acknowledged. */
  readonly held: number[] = []
  readonly drops = new Map<string, number>()
  sockets = 0
  #lives = 1
  #puts = 0
  #connections: Connection[] = []
  /** The connection that the mailbox pushes to. */
  #owner: Connection | undefined

  constructor(random: () => number) {
    this.ownerSocket = new MailboxClientMachine({ random, window: WINDOW })
    this.mailbox = new MailboxMachine(this.store, DEFAULT_MAILBOX_CONFIG, 1)
    this.dispatch({ kind: 'start' })
  }

  get stillThere(): number[] {
    return [...this.store.load()].map(({ id }) => numberOf(id))
  }

  get #connection(): Connection | undefined {
    return this.#connections.find(({ socket }) => socket === this.sockets)
  }

  put(priority: Priority, envelopeBytes: number): void {
    const number = ++this.#puts
    const [id, envelope] = [idOf(number), new Uint8Array(envelopeBytes).fill(number)]
    const put = { id, sender: 'contact', priority, ttlMs: TTL_MS, envelope } as const
    this.#dispatchToMailbox({ kind: 'put', put })
  }

  takes(count: number, from: number): void {
    for (let i = 0; i < count && this.held.length > 0; i++) {
      const [number] = this.held.splice(from % this.held.length, 1) as [number]
      this.dispatch({ kind: 'ack', ids: [idOf(number)] })
    }

    this.dispatch({ kind: 'endOfTurn' })
  }

  arrive(count: number): void {
    for (let i = 0; i < count; i++) {
      for (const connection of [...this.#connections]) {
        if (connection.silent) {
          continue
        }

        const message = connection.toMailbox.shift()
        if (message !== undefined) {
          this.#onMailboxMessage(connection, message)
        }

        const events = connection.toClient.shift()
        if (events !== undefined) {
          this.#onClientMessage(connection, events)
        }
      }
    }
  }

  /** Breaks the connection. Both ends notice, and messages in flight are lost. */
  cut(): void {
    const connection = this.#connection
    if (connection === undefined) {
      return
    }

    this.#end(connection)
    this.dispatch({ kind: 'socketClosed', socket: connection.socket, code: 1006 })
  }

  silence(): void {
    if (this.#connection !== undefined) {
      this.#connection.silent = true
    }
  }

  /** Restarts the mailbox. It keeps its store, and the state of sockets that survive. */
  restart(socketsSurvive: boolean): void {
    this.mailbox = new MailboxMachine(this.store, DEFAULT_MAILBOX_CONFIG, ++this.#lives)

    if (this.#owner === undefined) {
      return
    }

    if (socketsSurvive) {
      return this.#dispatchToMailbox({ kind: 'ownerRestored', state: this.#owner.state })
    }

    const { socket } = this.#owner
    this.#connections = this.#connections.filter((connection) => connection !== this.#owner)
    this.#owner = undefined
    this.dispatch({ kind: 'socketClosed', socket, code: CLOSE_CODE_BASE + REFUSAL.internal })
  }

  after(ms: number): void {
    const untilMs = this.nowMs + ms
    for (let wakes = 0; ; wakes++) {
      if (wakes > 10_000) {
        throw new Error(
          `timers fire endlessly at ${this.nowMs - START_MS} ms, in state ${this.ownerSocket.state}`,
        )
      }

      const atMs = Math.min(this.ownerSocket.wakeAtMs ?? untilMs, this.mailbox.wakeAtMs ?? untilMs)
      if (atMs >= untilMs) {
        break
      }

      this.nowMs = Math.max(this.nowMs, atMs)
      this.#wake()
    }

    this.nowMs = untilMs
    this.#wake()
  }

  dispatch(input: MailboxClientInput): void {
    for (const effect of this.ownerSocket.receive(input, this.nowMs)) {
      this.#perform(effect)
    }
  }

  #wake(): void {
    if ((this.ownerSocket.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
      this.dispatch({ kind: 'wake' })
    }

    if ((this.mailbox.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
      this.#dispatchToMailbox({ kind: 'wake' })
    }
  }

  #perform(effect: MailboxClientEffect): void {
    switch (effect.kind) {
      case 'obtainPass':
        return this.dispatch({ kind: 'pass', pass: 'a pass', renewAtMs: Number.POSITIVE_INFINITY })

      case 'openSocket': {
        const { socket, hello } = effect
        this.sockets = socket
        this.#connections.push({
          socket,
          toClient: [],
          toMailbox: [{ hello }],
          silent: false,
          state: new Uint8Array(),
        })
        return
      }

      case 'closeSocket':
        this.#connection?.toMailbox.push({ gone: true })
        return

      case 'sendText':
        this.#connection?.toClient.push({ text: 'pong' })
        return

      case 'sendMessage':
        this.#connection?.toMailbox.push({ bytes: effect.message })
        return

      case 'envelopes':
        for (const { id, envelope } of effect.envelopes) {
          const number = numberOf(id)
          if (envelope.some((byte) => byte !== (number & 255))) {
            throw new Error(`envelope ${number} has the wrong content`)
          }

          this.handed.push(number)
          this.held.push(number)
        }

        return

      case 'drop':
        this.drops.set(effect.reason, (this.drops.get(effect.reason) ?? 0) + 1)
        return

      case 'ended':
        throw new Error(`the client ended unexpectedly: ${effect.reason}`)
    }
  }

  #dispatchToMailbox(input: MailboxInput): void {
    for (const effect of this.mailbox.receive(input, this.nowMs)) {
      this.#mailboxDoes(effect)
    }
  }

  #mailboxDoes(effect: MailboxEffect): void {
    switch (effect.kind) {
      case 'outcome':
        if (effect.outcome.ok) {
          this.stored.add(this.#puts)
        }
        return

      case 'deliver': {
        const { id, priority, storedAtMs, envelope } = effect.stored
        const bytes = encodeMail({
          kind: 'envelope',
          id,
          priority,
          storedAtMs,
          cursor: effect.cursor,
          envelope,
        })

        this.#owner?.toClient.push({ bytes })
        return
      }

      case 'save':
        if (this.#owner !== undefined) {
          this.#owner.state = effect.state
        }
        return
    }
  }

  #onMailboxMessage(connection: Connection, message: ToMailbox): void {
    if ('gone' in message) {
      return this.#end(connection)
    }

    if ('hello' in message) {
      const { envelopes, bytes, cursor } = message.hello
      this.#owner?.toClient.push({ code: CLOSE_CODE_BASE + REFUSAL.superseded })
      this.#owner = connection

      const ready = encodeMail({
        kind: 'ready',
        version: 1,
        keepAliveMs: 10_000,
        stored: 0,
        oneTimeLeft: 0,
      })

      connection.toClient.push({ bytes: ready })
      return this.#dispatchToMailbox({
        kind: 'ownerConnected',
        window: { envelopes, bytes },
        cursor: cursor.length > 0 ? cursor : undefined,
      })
    }

    const frame = decodeMail(message.bytes)
    if (frame.kind !== 'ack') {
      throw new Error(`expected an ack frame, but the owner sent ${frame.kind}`)
    }

    if (connection === this.#owner) {
      this.#dispatchToMailbox({ kind: 'ack', ids: frame.ids })
    }
  }

  #onClientMessage({ socket }: Connection, events: ToClient): void {
    if ('bytes' in events) {
      this.dispatch({ kind: 'socketMessage', socket, bytes: events.bytes })
    } else if ('text' in events) {
      this.dispatch({ kind: 'socketText', socket, text: events.text })
    } else {
      this.dispatch({ kind: 'socketClosed', socket, code: events.code })
    }
  }

  #end(connection: Connection): void {
    this.#connections = this.#connections.filter((each) => each !== connection)

    if (connection !== this.#owner) {
      return
    }

    this.#owner = undefined
    this.#dispatchToMailbox({ kind: 'ownerLeft' })
  }
}
