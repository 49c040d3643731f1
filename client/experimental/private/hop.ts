// Makes this client a hop of private routes. It runs the hop machine
// (protocol/experimental/private/hop), and maintains the hop's links and its entry in the edge's
// directory of hops. Only clients that act as hops load this module.
//
// A hop forwards other users' fixed-size packets (*cells*) in the entry, middle or delivery layer.
// Time is counted in *ticks* of a few seconds.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { openBox } from '../../../protocol/experimental/private/crypto/boxes.ts'
import { privateMailboxId } from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import { hopsIn, LAYERS, type Layer } from '../../../protocol/experimental/private/directory.ts'
import type { Cell, RouteFrame } from '../../../protocol/experimental/private/frames.ts'
import { HopMachine } from '../../../protocol/experimental/private/hop/machine.ts'
import type { HopEffect, HopInput } from '../../../protocol/experimental/private/hop/types.ts'
import { HOP_USERS_MAX, POLL_TICKS } from '../../../protocol/experimental/private/limits.ts'
import { isServer, MachineRunner } from '../../host/index.ts'
import { type RoutesContext, secureRandom } from './context.ts'
import { HopKeys } from './hop-keys.ts'
import { requestEdge } from './requests.ts'

/** The layer that the directory has assigned to this hop, and the machine that serves it. */
interface Assignment {
  readonly layer: Layer
  readonly machine: HopMachine
  readonly runner: MachineRunner<HopInput, HopEffect>
}

type FrameForHop = Extract<RouteFrame, { kind: 'cell' | 'batchEnd' | 'hello' }>

export class RunningHop {
  readonly #context: RoutesContext
  readonly #wantedLayer: Layer | undefined
  readonly #keys: HopKeys
  /** Undefined while the directory has no free slot for this hop. */
  #assignment: Assignment | undefined
  /** Describes our last successful registration, and the circumstances in which we made it. */
  #registered: string | undefined

  constructor(context: RoutesContext, wantedLayer: Layer | undefined) {
    this.#context = context
    this.#wantedLayer = wantedLayer
    this.#keys = new HopKeys(context.host, context.directory.keyTicks)

    const { clock, closed } = context
    clock.every(POLL_TICKS, () => this.#registerIfDue())
    clock.every(1, () => this.#updateLinks())

    closed.addEventListener('abort', () => {
      this.#switchLayer(undefined)
      this.#keys.clear()
    })
  }

  get layer(): Layer | undefined {
    return this.#assignment?.layer
  }

  async receive(from: PeerId, frame: FrameForHop): Promise<void> {
    switch (frame.kind) {
      case 'cell':
        return this.#dispatch({ kind: 'cell', from, cell: frame })

      // The previous hop has sent us all of its cells for one tick.
      case 'batchEnd':
        return this.#dispatch({ kind: 'batchEnd', from, tick: frame.tick })

      // A user has chosen us. Cells are addressed to the id of its mailbox, and not to its peer id.
      // We derive that id ourselves, so that nobody can claim another user's.
      case 'hello': {
        const { hash } = this.#context.host.suite
        const mailbox = await privateMailboxId(hash, parsePeerId(from), frame.salt)
        return this.#dispatch({ kind: 'hello', from, mailbox })
      }
    }
  }

  #dispatch(input: HopInput): void {
    this.#assignment?.runner.dispatch(input)
  }

  /** Updates our entry in the directory, and starts over if the edge assigns another layer. */
  async #registerIfDue(): Promise<void> {
    const { host, clock, directory, closed } = this.#context
    const records = await this.#keys.rotate(clock.tick)
    const registration = {
      layer: this.#wantedLayer ?? this.layer,
      users: this.#assignment?.machine.activeUserCount ?? 0,
      records,
    }

    // While notices arrive, the pings on their socket keep our entry alive, so we need not repeat
    // ourselves. If we are not listed, each new list may have a free slot.
    const { streak } = directory.notices
    const isListed = directory.hops.some(({ id }) => id === host.self.id)
    const description = JSON.stringify([registration, streak, isListed || directory.frozenAtMs])
    if (streak !== undefined && description === this.#registered) {
      return
    }

    this.#registered = undefined
    const { layer } = await requestEdge<{ layer?: Layer }>(host, 'hops', closed, registration)
    this.#registered = description

    if (layer !== this.layer && !closed.aborted) {
      // The response is untrusted, so an unknown layer counts as none.
      const assignedLayer = LAYERS.find((known) => known === layer)
      this.#switchLayer(assignedLayer)
    }
  }

  #updateLinks(): void {
    if (this.layer === undefined) {
      this.#context.links.unlinkAsHop()
    } else {
      this.#context.links.linkAsHop(this.#nextHops())
    }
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
      findLayer: (peer) => directory.hops.find(({ id }) => id === peer)?.layer,
      directoryDigestAt: (tick) => directory.digestAt(tick),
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

      case 'store':
        // A delivery hop stores a message in its recipient's mailbox. We do not retry, because the
        // sender learns from the edge whether it was stored, and otherwise tries another hop.
        requestEdge(host, `mailboxes/${effect.mailbox}`, closed, effect.putBody).catch(
          host.report.failure('storing an envelope'),
        )
        return

      case 'drop':
        return host.report.dropped(effect.reason)
    }
  }

  /** Decrypts the cell with our key, and passes the result to the machine. */
  async #openCell(cell: Cell): Promise<void> {
    const { host } = this.#context
    const { layer } = this
    const key = this.#keys.find(cell.tick)

    const canOpen = key !== undefined && layer !== undefined
    const content = canOpen ? await openBox(host.suite, key, layer, cell) : undefined
    this.#dispatch({ kind: 'opened', tick: cell.tick, content })
  }
}
