// Makes this client a hop of private routes. It runs the hop machine (protocol/private/hop), and
// maintains the hop's keys, its links, and its entry in the edge's directory of hops. Only clients
// that act as hops load this module.
//
// A hop forwards other users' fixed-size packets (*cells*) in the entry, middle or delivery layer.
// Time is counted in *ticks* of a few seconds. A hop changes its encryption key every *period*, a
// fixed number of ticks, and publishes each key in a signed record.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type KemKeyPair, SIZES } from '../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { openBox } from '../../protocol/private/crypto/boxes.ts'
import { signHopRecord } from '../../protocol/private/crypto/hop-record.ts'
import { privateMailboxId } from '../../protocol/private/crypto/mailbox-id.ts'
import { hopsIn, LAYERS, type Layer } from '../../protocol/private/directory.ts'
import type { Cell, RouteFrame } from '../../protocol/private/frames.ts'
import { type HopEffect, type HopInput, HopMachine } from '../../protocol/private/hop/machine.ts'
import { HOP_USERS_MAX, OLD_KEY_TICKS, POLL_TICKS } from '../../protocol/private/limits.ts'
import { MachineRunner } from '../core/index.ts'
import { isServer } from '../core/internals.ts'
import { type RoutesContext, secureRandom } from './context.ts'
import { requestEdge } from './requests.ts'

/** The layer that the directory has assigned to this hop, and the machine that serves it. */
interface Assignment {
  readonly layer: Layer
  readonly machine: HopMachine
  readonly runner: MachineRunner<HopInput, HopEffect>
}

export class RunningHop {
  readonly #context: RoutesContext
  readonly #wantedLayer: Layer | undefined
  /** The hop's keys by period. They are never written to storage. */
  readonly #keys = new Map<number, { readonly pair: KemKeyPair; readonly record: string }>()
  /** Undefined while the directory has no free slot for this hop. */
  #assignment: Assignment | undefined

  constructor(context: RoutesContext, wantedLayer: Layer | undefined) {
    this.#context = context
    this.#wantedLayer = wantedLayer

    const { clock, links, host, closed } = context
    clock.every(POLL_TICKS, () => this.#renew())
    // Each hop has a room in which others connect to it. In each tick, make sure that we are in our
    // own, and have links to the hops of the next layer.
    clock.every(1, () => {
      const hops = this.layer === undefined ? [] : [host.self.id, ...this.#nextHops()]
      links.setWantedHops('hop', hops)
      return undefined
    })

    closed.addEventListener('abort', () => {
      this.#switchLayer(undefined)
      this.#keys.clear()
    })
  }

  get layer(): Layer | undefined {
    return this.#assignment?.layer
  }

  async receive(from: PeerId, frame: RouteFrame): Promise<void> {
    if (frame.kind === 'cell') {
      this.#assignment?.runner.dispatch({ kind: 'cell', from, cell: frame })
    } else if (frame.kind === 'end') {
      this.#assignment?.runner.dispatch({ ...frame, from })
    } else if (frame.kind === 'hello') {
      const { hash } = this.#context.host.suite
      const mailbox = await privateMailboxId(hash, parsePeerId(from), frame.salt)
      this.#assignment?.runner.dispatch({ kind: 'hello', from, mailbox })
    }
  }

  /** Renews our entry in the directory, and starts over if the edge assigns another layer. */
  async #renew(): Promise<void> {
    const { host, closed } = this.#context
    const records = await this.#rotateKeys()
    const registration = {
      layer: this.#wantedLayer ?? this.layer,
      users: this.#assignment?.machine.users ?? 0,
      records,
    }

    const { layer } = await requestEdge<{ layer?: Layer }>(host, 'hops', closed, registration)
    if (layer !== this.layer && !closed.aborted) {
      // The response is untrusted, so an unknown layer counts as none.
      const assignedLayer = LAYERS.find((known) => known === layer)
      this.#switchLayer(assignedLayer)
    }
  }

  /**
   * Returns the key records to publish. The next period's key is published ahead of time, by
   * default ten minutes before that period begins.
   */
  async #rotateKeys(): Promise<string[]> {
    const { host, clock, directory } = this.#context
    const { tick } = clock
    const { keyTicks } = directory
    const periodAt = (someTick: number) => Math.floor(someTick / keyTicks)

    for (const period of this.#keys.keys()) {
      if (period < periodAt(tick - OLD_KEY_TICKS)) {
        this.#keys.delete(period)
      }
    }

    const aheadTicks = Math.max(keyTicks / 6, 4 * POLL_TICKS)
    const periods = new Set([periodAt(tick), periodAt(tick + aheadTicks)])
    const records: string[] = []

    for (const period of periods) {
      let key = this.#keys.get(period)
      if (key === undefined) {
        const pair = await host.suite.kem.keyPair(host.suite.random(SIZES.kemSeed))
        const record = await signHopRecord(host.self.key, { key: pair.publicKey, period })

        key = { pair, record: toBase64url(record) }
        this.#keys.set(period, key)
      }

      records.push(key.record)
    }

    return records
  }

  #nextHops(): PeerId[] {
    const nextLayer = this.layer && LAYERS[LAYERS.indexOf(this.layer) + 1]
    if (nextLayer === undefined) {
      return []
    }

    return hopsIn(this.#context.directory.hops, nextLayer).map(({ id }) => id)
  }

  /** Replaces the machine with one for this layer. Without a layer, the hop stops. */
  #switchLayer(layer: Layer | undefined): void {
    const { clock, directory, links } = this.#context
    this.#assignment?.runner.stop()
    this.#assignment = undefined

    if (layer === undefined) {
      return
    }

    const machine = new HopMachine({
      layer,
      tickMs: clock.tickMs,
      usersMax: isServer() ? HOP_USERS_MAX.server : HOP_USERS_MAX.browser,
      random: secureRandom,
      layerOf: (peer) => directory.hops.find(({ id }) => id === peer)?.layer,
      listDigest: (tick) => directory.digestAt(tick),
      nextHops: () => this.#nextHops().filter((hop) => links.canReach(hop)),
    })

    const perform = (effect: HopEffect) => this.#perform(effect)
    const runner = new MachineRunner<HopInput, HopEffect>(machine, perform, clock.time)
    this.#assignment = { layer, machine, runner }
    runner.dispatch({ kind: 'wake' })
  }

  #perform(effect: HopEffect): void {
    const { host, links, closed } = this.#context
    switch (effect.kind) {
      case 'send':
        return links.send(effect.to, effect.frame)

      case 'open':
        this.#openCell(effect.cell).catch(host.report.failure('opening a cell'))
        return

      case 'put':
        // A delivery hop stores a message in its recipient's mailbox. We do not retry, because the
        // sender learns from the edge whether it was stored, and otherwise tries another hop.
        requestEdge(host, `mailboxes/${effect.mailbox}`, closed, effect.put).catch(
          host.report.failure('storing an envelope'),
        )
        return

      case 'drop':
        return host.report.dropped(effect.reason)
    }
  }

  /** Removes our layer of the cell's encryption, and passes the result to the machine. */
  async #openCell(cell: Cell): Promise<void> {
    const { host, directory } = this.#context
    const { layer } = this
    const key = this.#keys.get(Math.floor(cell.tick / directory.keyTicks))

    const canOpen = key !== undefined && layer !== undefined
    const content = canOpen ? await openBox(host.suite, key.pair, layer, cell) : undefined
    this.#assignment?.runner.dispatch({ kind: 'opened', tick: cell.tick, content })
  }
}
