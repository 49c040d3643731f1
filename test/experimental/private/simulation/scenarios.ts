// Experiments with the simulated network: what an observer learns, and what happens to messages.

import { LAYERS } from '../../../../protocol/experimental/private/directory.ts'
import { SEND_TIMEOUT_TICKS } from '../../../../protocol/experimental/private/limits.ts'
import {
  type NetworkSetup,
  type SentCell,
  type SimHop,
  SimNetwork,
  type SimUser,
} from './network.ts'
import { type Accomplices, Correlation, Observer, Suspects } from './observer.ts'

const mean = (values: readonly number[]) =>
  values.reduce((sum, value) => sum + value, 0) / values.length
const rounded = (value: number, digits = 1) => Number(value.toFixed(digits))
const messageOf = ({ cargo }: SentCell) =>
  typeof cargo === 'object' && cargo.item.kind === 'message' ? cargo.item.message : undefined

/**
 * Pairs each of the first `count` users, as a sender, with a recipient from the other end of the
 * user list.
 */
function pairsOf(network: SimNetwork, count: number): [from: SimUser, to: SimUser][] {
  const users = [...network.users.values()]
  return users.slice(0, count).map((from, at) => [from, users[users.length - 1 - at] as SimUser])
}

/**
 * Makes a hop drop all cells. A silent delivery hop would be replaced immediately, so it sends
 * cover traffic instead.
 */
export function dropCells(hop: SimHop): void {
  hop.tamper = (frame) => {
    if (frame.kind !== 'cell') {
      return frame
    }

    return hop.layer === 'delivery' ? { ...frame, box: new Uint8Array() } : undefined
  }
}

/**
 * Returns the size of the sender's anonymity set after each number of messages in `after`, averaged
 * over 20 recipients. Without accomplices, the recipients are offline and the observer watches
 * their mailboxes fill.
 */
export function possibleSenders(
  setup: NetworkSetup,
  accomplices: Accomplices,
  after: readonly number[],
): number[] {
  const network = new SimNetwork(setup).warmUp()
  const everyone = [...network.users.keys()]
  const pairs = pairsOf(network, Math.min(20, setup.users / 2))

  if (accomplices === 'none') {
    for (const pair of pairs) {
      pair[1] = Object.assign(network.addUser(), { isOffline: true })
    }
  }

  const cases = new Map(
    pairs.map(([, to]) => [to, { suspects: new Suspects(everyone), left: [] as number[] }]),
  )
  const events: SentCell[] = []

  if (accomplices === 'none') {
    network.onPut = (cell) => events.push(cell)
  } else {
    network.onCell = (_, to, __, cell) =>
      void (cell && messageOf(cell)?.to.id === to && events.push(cell))
  }

  const observer = new Observer(network)
  const most = Math.max(...after)
  while ([...cases.values()].some(({ left }) => left.length < most)) {
    network.run(1, () => {
      for (const cell of events.splice(0)) {
        const { suspects, left } = cases.get(messageOf(cell)?.to as SimUser) ?? {}
        suspects?.update(observer.likelihoods(cell, accomplices))
        left?.push(suspects?.possibleSenders ?? 0)
      }

      for (const [from, to] of pairs) {
        if (network.random.chance(1 / 6)) {
          network.send(from, to)
        }
      }
    })
  }

  return after.map((count) =>
    rounded(mean([...cases.values()].map(({ left }) => left[count - 1] as number))),
  )
}

/**
 * Half of the users send messages to the other half, who are online. The observer correlates each
 * user's cells first with the cells that a recipient receives, and then with the cells that the
 * recipient's delivery hop receives. For each of the two methods, this returns how often the best
 * guess is right, and the real sender's mean rank.
 */
export function correlationAttack(setup: NetworkSetup, messages: number, seesCover = false) {
  const network = new SimNetwork(setup).warmUp()
  const observer = new Observer(network, seesCover)
  const users = [...network.users.values()]
  const pairs = pairsOf(network, setup.users / 2).map(([from, to]) => ({
    from,
    to,
    atRecipient: new Correlation(users.length),
    atHop: new Correlation(users.length),
  }))

  while (network.messages.length < messages * pairs.length) {
    network.run(1, () => {
      const tick = network.tick - 3
      const sent = users.map(({ id }) => observer.count(tick, id))

      for (const { from, to, atRecipient, atHop } of pairs) {
        atRecipient.add(sent, observer.count(tick, `>${to.id}`))
        atHop.add(sent, observer.count(tick, `>${to.machine.hopAt('delivery')}`))

        if (network.random.chance(1 / 4)) {
          network.send(from, to)
        }
      }
    })
  }

  const result = (which: 'atRecipient' | 'atHop') => {
    const ranks = pairs.map((pair) =>
      pair[which].rankOf(pair.from, users, () => network.random.unit()),
    )
    return { hits: ranks.filter((rank) => rank === 0).length, meanRank: rounded(mean(ranks), 2) }
  }

  return { pairs: pairs.length, atRecipient: result('atRecipient'), atHop: result('atHop') }
}

export interface Trouble {
  /**
   * The probability per tick that a hop's tab closes and a new hop replaces it. Of the hops that
   * close, 30% crash without notice.
   */
  readonly churn?: number
  /** The probability that a hop drops all cells while otherwise behaving normally. */
  readonly droppers?: number
}

/**
 * Makes each user send a message to one other user about every five minutes. Returns the outcomes,
 * and the latencies in seconds.
 */
export function deliveries(
  setup: NetworkSetup,
  ticks: number,
  { churn = 0, droppers = 0 }: Trouble = {},
) {
  const network = new SimNetwork(setup).warmUp()
  const { random } = network
  const corrupt = (hop: SimHop) => {
    if (random.chance(droppers)) {
      dropCells(hop)
    }
  }

  for (const hop of network.hops.values()) {
    corrupt(hop)
  }

  const pairs = pairsOf(network, setup.users)
  network.run(ticks, () => {
    for (const [from, to] of pairs) {
      if (random.chance(1 / 60)) {
        network.send(from, to)
      }
    }

    for (const hop of LAYERS.flatMap((layer) => network.living(layer))) {
      if (!random.chance(churn)) {
        continue
      }

      network.closeHop(hop, random.chance(0.3))
      corrupt(network.addHop(hop.layer))
    }
  })

  network.run(SEND_TIMEOUT_TICKS + 4)
  const { messages } = network
  const percentiles = (ofMessage: (message: (typeof messages)[0]) => number | undefined) => {
    const times = messages
      .flatMap((message) => ((ofMessage(message) ?? Number.NaN) - message.sentAtMs) / 1_000 || [])
      .sort((a, b) => a - b)
    return [0.5, 0.99].map((share) =>
      rounded(times[Math.floor(share * times.length)] ?? Number.NaN),
    )
  }

  return {
    sent: messages.length,
    byMailbox: messages.filter(({ outcome }) => outcome === 'mailbox').length,
    rejected: messages.filter(({ outcome }) => outcome === 'failed').length,
    neverArrived: messages.filter(({ arrivedAtMs }) => arrivedAtMs === undefined).length,
    lostSilently: messages.filter(
      ({ outcome, arrivedAtMs }) => outcome !== 'failed' && arrivedAtMs === undefined,
    ).length,
    oneWay: percentiles(({ arrivedAtMs }) => arrivedAtMs),
    untilResolved: percentiles(({ settledAtMs }) => settledAtMs),
  }
}
