// A run's history, indexed for the queries that the rules in check.ts need.

import { type ClientName, type Event, type Key, type Recorded, senderOf } from './events.ts'

export type Call = Recorded<'call'> & {
  outcome?: Recorded<'resolved' | 'rejected'>
  readonly deliveries: Recorded<'received'>[]
}

export type Fault = Recorded<'fault'> & { readonly healedAtMs: number }

export class Timeline {
  readonly calls = new Map<Key, Call>()
  readonly faults: readonly Fault[]
  readonly clients: ReadonlyMap<ClientName, Recorded<'started'>>
  readonly #byType: Map<Event['type'], Recorded[]>
  readonly #startMs: number
  readonly #ends: ReadonlyMap<ClientName, Recorded<'ended'>>
  readonly #names = new Map<string, ClientName>()

  constructor(events: readonly Recorded[]) {
    this.#startMs = events[0]?.atMs ?? 0
    this.#byType = Map.groupBy(events, ({ type }) => type)
    this.clients = new Map(this.all('started').map((event) => [event.client, event]))
    this.#ends = new Map(this.all('ended').map((event) => [event.client, event]))

    const healed = new Map(this.all('healed').map(({ id, atMs }) => [id, atMs]))
    this.faults = this.all('fault').map((fault) => ({
      ...fault,
      healedAtMs: healed.get(fault.id) ?? Infinity,
    }))

    for (const { connectionId, name } of this.all('peer')) {
      if (name) {
        this.#names.set(connectionId, name)
      }
    }

    for (const call of this.all('call')) {
      this.calls.set(call.key, { ...call, deliveries: [] })
    }

    for (const outcome of [...this.all('resolved'), ...this.all('rejected')]) {
      this.calls.get(outcome.key)!.outcome = outcome
    }

    for (const delivery of this.all('received')) {
      this.calls.get(delivery.key)?.deliveries.push(delivery)
    }
  }

  all<Type extends Event['type']>(type: Type): readonly Recorded<Type>[] {
    return (this.#byType.get(type) ?? []) as Recorded<Type>[]
  }

  /** The calls of these kinds that resolved. */
  successes(
    ...kinds: readonly Call['kind'][]
  ): (Call & { readonly outcome: Recorded<'resolved'> })[] {
    const found = [...this.calls.values()].filter(
      ({ kind, outcome }) => kinds.includes(kind) && outcome?.type === 'resolved',
    )
    return found as (Call & { readonly outcome: Recorded<'resolved'> })[]
  }

  nameOf(connectionId: string): ClientName | undefined {
    return this.#names.get(connectionId)
  }

  endOf(client: ClientName): Recorded<'ended'> | undefined {
    return this.#ends.get(client)
  }

  endMsOf(client: ClientName): number {
    return this.endOf(client)?.atMs ?? Infinity
  }

  /** The faults that affected this client at some time in this interval. */
  faultsOf(client: ClientName, fromMs: number, toMs: number): readonly Fault[] {
    return this.faults.filter(
      ({ clients, atMs, healedAtMs }) =>
        clients.includes(client) && atMs <= toMs && healedAtMs >= fromMs,
    )
  }

  /** Returns how many milliseconds of this interval the client's event loop was able to run. */
  runningMs(client: ClientName, fromMs: number, toMs: number): number {
    const lags = this.all('lag').filter((lag) => lag.client === client)
    const overlaps = lags.map(({ atMs, ms }) =>
      Math.max(0, Math.min(toMs, atMs) - Math.max(fromMs, atMs - ms)),
    )

    return overlaps.reduce((rest, ms) => rest - ms, toMs - fromMs)
  }

  /** True if the two clients used different edges at some time in this interval. */
  wereAtDifferentEdges(one: ClientName, other: ClientName, fromMs: number, toMs: number): boolean {
    const switches = this.all('edge')
    const edgeOf = (name: ClientName, timeMs: number) =>
      switches.findLast(({ client, atMs }) => client === name && atMs <= timeMs)?.index ?? 0
    const times = [
      fromMs,
      ...switches.map(({ atMs }) => atMs).filter((atMs) => atMs > fromMs && atMs <= toMs),
    ]

    return times.some((timeMs) => edgeOf(one, timeMs) !== edgeOf(other, timeMs))
  }

  /** What `observer` received from `sender`, in order. */
  deliveriesBetween(sender: ClientName, observer: ClientName): readonly Recorded<'received'>[] {
    return this.all('received').filter(
      ({ client, key }) => client === observer && senderOf(key) === sender,
    )
  }

  /** Returns the events about `peer` that the room of `observer` emitted, in order. */
  sightings(observer: ClientName, peer: ClientName): readonly Recorded<'peer'>[] {
    return this.all('peer').filter(
      ({ client, connectionId }) => client === observer && this.nameOf(connectionId) === peer,
    )
  }

  /** Formats the time of an event for a report. */
  time({ atMs }: { readonly atMs: number }): string {
    return `${((atMs - this.#startMs) / 1_000).toFixed(1)} s`
  }

  describe(call: Call): string {
    const { kind, key, to, outcome } = call
    const end = outcome === undefined ? 'still pending' : `${outcome.type} at ${this.time(outcome)}`
    return `${kind} ${key}${to === undefined ? '' : ` to ${to}`} (called at ${this.time(call)}, ${end})`
  }
}
