// A mailbox for tests, with simulated time and an in-memory store that can be made to fail. Tests
// can drop the owner's socket, and hibernate or restart the object at any moment.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { toMapKey } from '../../../protocol/core/base/formats/encoding.ts'
import type { Metrics } from '../../../protocol/core/edge/metrics.ts'
import { MailboxMachine } from '../../../protocol/mail/mailbox/machine.ts'
import { type MailboxConfig, mailboxConfig } from '../../../protocol/mail/mailbox/put-limits.ts'
import type {
  EnvelopeEntry,
  EnvelopeStore,
  MailboxEffect,
  MailboxInput,
  Put,
  StoredEnvelope,
  StoreOutcome,
  Window,
} from '../../../protocol/mail/mailbox/types.ts'
import { MemoryEnvelopeStore } from './memory-store.ts'

export const DEFAULT_MAILBOX_CONFIG = mailboxConfig()
export const KIB = 1024
export const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
/** The start time is a minute past the hour, so that rounding is visible. */
export const START_MS = 490_000 * HOUR_MS + 60_000
export const WIDE: Window = { envelopes: 1_024, bytes: 4 * KIB * KIB }

export const FREE = { perSecond: 1e9, burst: 1e12 }
/** Disables rate limits, for tests that are not about them. */
export const NO_RATE_LIMITS = {
  rates: { contact: { envelopes: FREE, bytes: FREE }, stranger: { envelopes: FREE, bytes: FREE } },
}

/** An in-memory store that counts its calls. The methods listed in `failing` throw. */
export class FailingStore implements EnvelopeStore {
  readonly calls = { insert: 0, remove: 0, envelope: 0 }
  readonly failing = new Set<'insert' | 'remove' | 'envelope'>()
  readonly #store = new MemoryEnvelopeStore()

  load(): Iterable<EnvelopeEntry> {
    return this.#store.load()
  }

  insert(envelope: StoredEnvelope): void {
    this.#called('insert')
    this.#store.insert(envelope)
  }

  remove(heads: readonly EnvelopeEntry[], counts: Metrics): void {
    this.#called('remove')
    this.#store.remove(heads, counts)
  }

  counts(): Metrics | undefined {
    return this.#store.counts()
  }

  envelope(head: EnvelopeEntry): Uint8Array | undefined {
    this.#called('envelope')
    return this.#store.envelope(head)
  }

  /** Loses an envelope without notifying the mailbox, as a faulty disk might. */
  lose(id: Uint8Array): void {
    const lost = [...this.load()].filter((head) => toMapKey(head.id) === toMapKey(id))
    this.#store.remove(lost, this.#store.counts() ?? {})
  }

  #called(what: keyof FailingStore['calls']): void {
    this.calls[what]++
    if (this.failing.has(what)) {
      throw new Error(`simulated storage failure in ${what}`)
    }
  }
}

/** Returns the id of the n-th envelope. The id encodes `n`. */
export function idOf(n: number): Uint8Array {
  const id = new Uint8Array(16)
  new DataView(id.buffer).setUint32(0, n)
  return id
}
export const numberOf = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset).getUint32(0)

const blanks = new Map<number, Uint8Array>()
const blank = (bytes: number) => {
  const known = blanks.get(bytes) ?? new Uint8Array(bytes)
  blanks.set(bytes, known)
  return known
}

export interface PutFields extends Partial<Omit<Put, 'id' | 'envelope'>> {
  readonly bytes?: number
}

export function putOf(n: number, { bytes = 4 * KIB, ...fields }: PutFields = {}): Put {
  const common = { sender: 'contact', priority: 'normal', ttlMs: 7 * DAY_MS } as const
  return { id: idOf(n), envelope: blank(bytes), ...common, ...fields }
}

export class TestMailbox {
  nowMs = START_MS
  readonly store = new FailingStore()
  readonly #config: MailboxConfig
  machine: MailboxMachine
  /** The envelopes pushed to the owner since the last call of `takePushed`. */
  #pushed: { stored: StoredEnvelope; cursor: Uint8Array }[] = []
  /** The state that is stored with the owner's socket. Undefined if there is no socket. */
  state: Uint8Array | undefined
  failures: unknown[] = []
  taken = 0
  #lives = 0

  constructor(config: Partial<MailboxConfig> = {}) {
    this.#config = { ...DEFAULT_MAILBOX_CONFIG, ...config }
    this.machine = this.#live()
  }

  #live(): MailboxMachine {
    return new MailboxMachine(this.store, this.#config, ++this.#lives)
  }

  dispatch(input: MailboxInput): readonly MailboxEffect[] {
    const effects = this.machine.receive(input, this.nowMs)
    for (const effect of effects) {
      if (effect.kind === 'deliver') {
        if (effect.stored.expiresAtMs <= this.nowMs) {
          throw new Error('the mailbox pushed an expired envelope')
        }

        // Copies the cursor as a socket would, because its buffer may be reused.
        this.#pushed.push({ stored: effect.stored, cursor: effect.cursor.slice() })
      } else if (effect.kind === 'save') {
        this.state = effect.state.slice()
      } else if (effect.kind === 'storeFailed') {
        this.failures.push(effect.error)
      } else if (effect.kind === 'deleted') {
        this.taken += effect.envelopes
      }
    }

    return effects
  }

  submit(put: Put): StoreOutcome {
    const results = this.dispatch({ kind: 'put', put }).filter(
      (effect) => effect.kind === 'outcome',
    )
    if (results.length !== 1) {
      throw new Error(`a put had ${results.length} outcomes`)
    }

    return results[0]?.outcome as StoreOutcome
  }

  put(n: number, fields?: PutFields): StoreOutcome {
    return this.submit(putOf(n, fields))
  }

  owner(window: Window = WIDE, cursor?: Uint8Array): void {
    this.#pushed = []
    this.dispatch({ kind: 'ownerConnected', window, cursor })
  }

  ownerLost(): void {
    this.state = undefined
    this.#pushed = []
    this.dispatch({ kind: 'ownerLeft' })
  }

  /** Returns the envelopes that were pushed since the last call. */
  takePushed(): { stored: StoredEnvelope; cursor: Uint8Array }[] {
    const pushed = this.#pushed
    this.#pushed = []
    return pushed
  }

  /** Like `takePushed`, but returns the numbers of the envelopes. */
  numbers(): number[] {
    return this.takePushed().map(({ stored }) => numberOf(stored.id))
  }

  ack(...numbers: readonly number[]): void {
    this.dispatch({ kind: 'ack', ids: numbers.map(idOf) })
  }

  /** Simulates hibernation: the machine is recreated, but the owner's socket stays open. */
  hibernate(): void {
    this.machine = this.#live()
    if (this.state !== undefined) {
      this.dispatch({ kind: 'ownerRestored', state: this.state })
    }
  }

  /** Restarts the object. The owner's socket is lost. */
  restart(): void {
    this.state = undefined
    this.#pushed = []
    this.machine = this.#live()
  }

  waits(ms: number): void {
    const untilMs = this.nowMs + ms
    for (let rings = 0; (this.machine.wakeAtMs ?? Number.POSITIVE_INFINITY) <= untilMs; rings++) {
      if (rings > 20_000) {
        throw new Error('the alarm keeps firing')
      }

      this.nowMs = Math.max(this.nowMs, this.machine.wakeAtMs ?? 0)
      this.dispatch({ kind: 'wake' })
    }

    this.nowMs = untilMs
  }

  /** Returns true if the envelope is stored and has not expired. */
  has(id: Uint8Array): boolean {
    return [...this.store.load()].some(
      (head) => equalBytes(head.id, id) && head.expiresAtMs > this.nowMs,
    )
  }

  get gauges(): Metrics {
    return this.machine.gauges(this.nowMs)
  }

  stored(): number[] {
    return [...this.store.load()].map(({ id }) => numberOf(id))
  }
}
