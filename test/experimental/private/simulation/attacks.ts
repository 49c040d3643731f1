// Attacks on private routes. Each returns true if it succeeds. attacks.sim.test.ts runs each one
// against the code as it is, and against a copy without one defence.

import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { type PeerId, peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { openBox, sealBoxes } from '../../../../protocol/experimental/private/crypto/boxes.ts'
import {
  chooseLayer,
  type Hop,
  hopsIn,
  LAYERS,
  type Layer,
} from '../../../../protocol/experimental/private/directory.ts'
import type { Cell } from '../../../../protocol/experimental/private/frames.ts'
import { HopMachine } from '../../../../protocol/experimental/private/hop/machine.ts'
import type { HopInput } from '../../../../protocol/experimental/private/hop/types.ts'
import { Random } from '../../../sim/random.ts'
import { toySuite } from '../../../sim/toy-suite.ts'
import { type SentCell, type SimHop, SimNetwork, type SimUser, TICK_MS } from './network.ts'
import { dropCells } from './scenarios.ts'

const idOf = (number: number) => peerIdText(new Uint8Array(32).fill(number))
const [NEXT, HOSTILE, HONEST] = [idOf(200), idOf(201), idOf(202)]

/** Creates a single hop that opens real boxes. The attacker controls all of its links. */
async function hopUnderAttack(layer: 'entry' | 'middle') {
  const random = new Random(1)
  const suite = toySuite(random.bytes)
  const key = await suite.kem.keyPair(random.bytes(32))
  const ports = {
    layer,
    tickMs: TICK_MS,
    usersMax: 50,
    random: () => random.unit(),
    nextHops: () => [NEXT],
  }

  const machine = new HopMachine({
    ...ports,
    findLayer: () => 'entry',
    directoryDigestAt: () => new Uint8Array(32),
  })

  let tick = 100
  const dispatch = async (input: HopInput): Promise<Uint8Array[]> => {
    const sent: Uint8Array[] = []
    for (const effect of machine.receive(input, tick * TICK_MS)) {
      if (effect.kind === 'send' && effect.frame.kind === 'cell') {
        sent.push(effect.frame.box)
      }

      if (effect.kind === 'open') {
        await dispatch({
          kind: 'opened',
          tick: effect.cell.tick,
          content: await openBox(suite, key, layer, effect.cell),
        })
      }
    }

    return sent
  }

  const dueTick = () => tick - LAYERS.indexOf(layer)
  return {
    async newBox(): Promise<Uint8Array> {
      const route = {
        tick: dueTick(),
        middleKey: key.publicKey,
        deliveryHop: NEXT,
        deliveryKey: key.publicKey,
      }

      return (await sealBoxes(suite, route, { kind: 'cover' })) as Uint8Array
    },
    /** Sends these cells to the hop within one tick, and returns the boxes that it forwards. */
    async mix(cells: readonly (readonly [from: PeerId, box: Uint8Array])[]): Promise<Uint8Array[]> {
      for (const [from, box] of cells) {
        const cell: Cell = { kind: 'cell', tick: dueTick(), next: NEXT, box }
        if (layer === 'entry') {
          await dispatch({ kind: 'hello', from, mailbox: from })
        }

        await dispatch({ kind: 'cell', from, cell })

        if (layer === 'middle') {
          await dispatch({ kind: 'batchEnd', from, tick: cell.tick })
        }
      }

      tick++
      return dispatch({ kind: 'wake' })
    },
  }
}

const getUsers = (network: SimNetwork) =>
  [...network.users.values()] as [SimUser, SimUser, ...SimUser[]]
const usersAt = (network: SimNetwork, { id }: SimHop) =>
  getUsers(network).filter(({ machine }) => machine.hopAt('entry') === id)
const endsOf = ({ machine }: SimUser) => `${machine.hopAt('entry')} ${machine.hopAt('delivery')}`

/**
 * Returns the fraction of messages that are lost or need a retry, some time after a hop has started
 * dropping cells.
 */
function shareRepeated(layer: Layer): number {
  const network = new SimNetwork({ seed: 1, users: 30, hopsOfLayer: 4 }).warmUp()
  dropCells(network.living(layer)[0] as SimHop)
  network.run(250)

  const users = getUsers(network)
  const messages = users.map((from, at) =>
    network.send(from, users[(at + 1) % users.length] as SimUser),
  )
  network.run(50)

  return messages.filter(({ attempts }) => attempts !== 1).length / messages.length
}

export const ATTACKS = {
  /**
   * A hostile entry hop sends a box twice, and looks for two identical boxes in the next hop's
   * output.
   */
  async replay() {
    const hop = await hopUnderAttack('middle')
    const box = await hop.newBox()
    const out = await hop.mix([
      [HOSTILE, box],
      [HOSTILE, box],
      [HONEST, await hop.newBox()],
    ])

    return out.some((one, at) => out.slice(0, at).some((other) => equalBytes(one, other)))
  },

  /** A hostile entry hop replays a box in the next tick. */
  async wrongTick() {
    const hop = await hopUnderAttack('middle')
    const box = await hop.newBox()
    const first = await hop.mix([
      [HOSTILE, box],
      [HONEST, await hop.newBox()],
    ])
    const second = await hop.mix([
      [HOSTILE, box],
      [HONEST, await hop.newBox()],
    ])

    return second.some((one) => first.some((other) => equalBytes(one, other)))
  },

  /**
   * A hostile entry hop flips a bit, so that a hostile delivery hop could recognise the damaged
   * box.
   */
  async tagging() {
    const hop = await hopUnderAttack('middle')
    const box = await hop.newBox()
    return (
      (
        await hop.mix([
          [HOSTILE, box.with(9_000, (box[9_000] as number) ^ 1)],
          [HONEST, await hop.newBox()],
        ])
      ).length === 2
    )
  },

  /** An observer pairs the cells that enter and leave a hop by their order. */
  async order() {
    const cells = Array.from(
      { length: 20 },
      (_, user) => [idOf(user), Uint8Array.of(user)] as const,
    )
    const out = await (await hopUnderAttack('entry')).mix(cells)

    return out.filter(([user], at) => user === at).length > 10
  },

  /** One user sends a hundred cells in a tick. */
  async flood() {
    const flood = Array.from({ length: 100 }, () => [HOSTILE, Uint8Array.of(1)] as const)
    const others = [1, 2].map((user) => [idOf(user), Uint8Array.of(0)] as const)
    return (await (await hopUnderAttack('entry')).mix([...flood, ...others])).length > 3
  },

  /** A hundred new users try to overload a hop, or to displace its existing users. */
  async crowd() {
    const hop = await hopUnderAttack('entry')
    const known = [101, 102, 103].map((user) => [idOf(user), Uint8Array.of(1)] as const)
    await hop.mix(known)

    const out = await hop.mix([
      ...Array.from({ length: 100 }, (_, user) => [idOf(user), Uint8Array.of(0)] as const),
      ...known,
    ])

    return out.length > 50 || out.filter(([isKnown]) => isKnown).length < 3
  },

  /** An observer blocks all but one user of an entry hop, and follows the only remaining cell. */
  async blockedUsers() {
    return (await (await hopUnderAttack('entry')).mix([[HONEST, Uint8Array.of(1)]])).length === 1
  },

  /** A hostile entry hop blocks the other entry hops, and sends one cell. */
  async blockedEntries() {
    const hop = await hopUnderAttack('middle')
    return (await hop.mix([[HOSTILE, await hop.newBox()]])).length === 1
  },

  droppingMiddle: () => shareRepeated('middle') > 0.1,
  droppingEntry: () => shareRepeated('entry') > 0.1,
  droppingDelivery: () => shareRepeated('delivery') > 0.1,

  /**
   * A middle hop drops cells, so that users keep changing their entry hop until they pick a hostile
   * one.
   */
  drivingAway() {
    const network = new SimNetwork({ seed: 1, users: 30 }).warmUp()
    const before = getUsers(network).map(endsOf)
    dropCells(network.living('middle')[0] as SimHop)
    network.run(200)

    return getUsers(network).some((user, at) => endsOf(user) !== before[at])
  },

  /**
   * Peers that know a user's address fill its queue, so that its loop cells are lost and it changes
   * its hops.
   */
  drivingAwayByFlood() {
    const network = new SimNetwork({ seed: 1, users: 30 }).warmUp()
    const [victim, ...others] = getUsers(network)
    const before = endsOf(victim)
    network.run(100, () => {
      if (network.tick % 4 === 0) {
        for (const from of others) {
          network.sendJunk(from, victim)
        }
      }
    })

    return endsOf(victim) !== before
  },

  /** An entry hop claims that its accomplice is the only middle hop that it can reach. */
  lyingEntry() {
    const network = new SimNetwork({ seed: 1, users: 30 }).warmUp()
    const [liar, accomplice] = [network.living('entry')[0], network.living('middle')[0]] as [
      SimHop,
      SimHop,
    ]
    liar.tamper = (frame) =>
      frame.kind === 'status' ? { ...frame, reachableMiddles: [accomplice.id] } : frame
    network.run(1)

    let steered = 0
    network.onCell = (from, to, _, cell) => {
      if (from === liar.id && to === accomplice.id && typeof cell?.cargo === 'object') {
        steered++
      }
    }

    for (const from of usersAt(network, liar)) {
      network.send(from, getUsers(network)[0])
    }

    network.run(10)
    return steered > 0
  },

  /**
   * Colluding entry and middle hops see where a user's cells go, and count the cells to each
   * delivery hop.
   */
  countingDestinations() {
    const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
    const [from, to] = getUsers(network)
    let surplus = 0
    network.onCell = (sender, _, __, cell) => {
      if (sender === from.id) {
        surplus += Number(cell?.deliveryHop === to.machine.hopAt('delivery')) - 1 / 3
      }
    }

    network.run(300, () => void (network.tick % 3 === 0 && network.send(from, to)))
    return surplus > 8
  },

  /** One hosting provider registers as many hops as it can. */
  sybils() {
    const hops: Hop[] = []
    for (const asn of [1, 2, 3, 4, 5, 6, ...Array<number>(50).fill(666)]) {
      const layer = chooseLayer(hops, asn)
      if (layer !== undefined) {
        hops.push({ id: idOf(hops.length), layer, asn, country: '', users: 0 })
      }
    }

    return LAYERS.some(
      (layer) =>
        3 * hopsIn(hops, layer).filter(({ asn }) => asn === 666).length >
        hopsIn(hops, layer).length,
    )
  },

  /** A dishonest edge lists only its own hops, and omits the hop that a user trusts. */
  operatorsHops() {
    const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
    const careful = network.addUser([HONEST])
    const message = network.send(careful, getUsers(network)[0])
    network.run(40)

    return message.attempts > 0
  },

  /**
   * A dishonest edge sends one user different hop keys from everyone else, and recognises that
   * user's cells by those keys.
   */
  markedKeys() {
    const network = new SimNetwork({ seed: 1, users: 24 }).warmUp()
    const message = network.send(network.addUser([], Uint8Array.of(2)), getUsers(network)[0])
    network.run(30)

    return message.attempts > 0
  },

  /**
   * A peer that knows a user's address sends envelopes that look like cover traffic, to delay the
   * user's loop cells unnoticed.
   */
  falseCover() {
    const ports = {
      tickMs: 1,
      usersMax: 1,
      random: () => 0,
      nextHops: () => [],
      directoryDigestAt: () => new Uint8Array(),
    }

    const hop = new HopMachine({ ...ports, layer: 'delivery', findLayer: () => 'middle' })
    const envelope = new Uint8Array(16_384)
    hop.receive({ kind: 'hello', from: HONEST, mailbox: HONEST }, 10)
    hop.receive({ kind: 'batchEnd', from: HOSTILE, tick: 8 }, 10)
    hop.receive(
      { kind: 'opened', tick: 8, content: { kind: 'handOver', mailbox: HONEST, envelope } },
      10,
    )

    return hop
      .receive({ kind: 'wake' }, 11)
      .some((effect) => effect.kind === 'send' && (effect.frame as Cell).box === envelope)
  },

  /**
   * A delivery hop drops a user's loop cells, but lets two through whenever the user changes entry
   * hop, so the user keeps changing it.
   */
  walkingThroughEntries() {
    const network = new SimNetwork({ seed: 1, users: 30, hopsOfLayer: 4 }).warmUp()
    const [{ machine }] = getUsers(network)
    const hostile = network.hops.get(machine.hopAt('delivery') as PeerId) as SimHop
    const passed = new Map<unknown, number>()
    hostile.tamper = (frame) => {
      if (
        frame.kind !== 'cell' ||
        (frame.box as { cell?: SentCell }).cell?.user.machine !== machine
      ) {
        return frame
      }

      const count = (passed.get(machine.hopAt('entry')) ?? 0) + 1
      passed.set(machine.hopAt('entry'), count)
      return count <= 2 ? frame : { ...frame, box: new Uint8Array() }
    }

    network.run(160)
    return passed.size > 2
  },

  /** The edge admits only a few users, so that each has a small anonymity set. */
  smallCrowd() {
    const network = new SimNetwork({ seed: 1, users: 15 })
    network.run(30)
    const messages = getUsers(network).map((from) => network.send(from, getUsers(network)[0]))
    network.run(40)

    return messages.some(({ attempts }) => attempts > 0)
  },
} satisfies Record<string, () => boolean | Promise<boolean>>
