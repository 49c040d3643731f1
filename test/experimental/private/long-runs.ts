// Runs private routes at sizes that would take too long for `npm test`.

import type { LongRunResult, LongRuns } from '../../support/long-run.ts'
import { hopPercent } from './cost.ts'
import { probing, SIGNALS } from './simulation/probing.ts'
import { correlationAttack, deliveries, possibleSenders } from './simulation/scenarios.ts'

function resultOf(counts: object, goals: Readonly<Record<string, boolean>>): LongRunResult {
  return {
    faults: Object.entries(goals).flatMap(([goal, isMet]) =>
      isMet ? [] : [`missed the goal: ${goal}`],
    ),
    counts: Object.fromEntries(
      Object.entries(counts).map(([name, value]) => [name, JSON.stringify(value)]),
    ),
  }
}

const CROWD = { users: 100, misses: 0.02 }
/** A tab stays open for half an hour on average. */
const CHURN = 1 / 360

export const runs: LongRuns = {
  /** The size is the number of messages. */
  senders: {
    size: 100,
    run(size, { seed }) {
      const [mailbox, delivery, both] = (['none', 'delivery', 'entry and delivery'] as const).map(
        (accomplices) => possibleSenders({ ...CROWD, seed }, accomplices, [1, 10, size]),
      )
      return resultOf(
        { mailbox, 'hostile delivery hop': delivery, 'and entry hop': both },
        { '75 possible senders after 10 messages to a mailbox': (mailbox?.[1] ?? 0) >= 75 },
      )
    },
  },
  correlation: {
    size: 1_000,
    run(size, { seed }) {
      const found = correlationAttack({ ...CROWD, seed }, size)
      const withoutCover = correlationAttack({ ...CROWD, seed }, Math.min(size, 100), true)

      // Over 50 pairs, random guessing finds 0.5 senders on average. Its mean rank is 0.5, with a
      // standard deviation of 0.04.
      const isChance = [found.atRecipient, found.atHop].every(
        ({ hits, meanRank }) => hits <= 3 && meanRank > 0.38,
      )
      return resultOf({ ...found, withoutCover }, { 'no better than chance': isChance })
    },
  },
  /**
   * This run measures a known limitation, so it has no pass threshold. The size is the number of
   * trials.
   */
  probing: {
    size: 50,
    run(size, { seed }) {
      const percentOf = (messages: number) =>
        Object.fromEntries(SIGNALS.map((signal) => [signal, probing(signal, messages, size, seed)]))
      return resultOf({ '1 message': percentOf(1), '10 messages': percentOf(10) }, {})
    },
  },
  /** The size is the number of ticks. */
  loss: {
    size: 1_440,
    run(size, { seed, isBrief }) {
      const setup = { users: 100, seed, hopsOfLayer: 6 }
      const calm = deliveries({ users: 100, seed }, size / 2)
      const churn = deliveries(setup, size, { churn: CHURN })
      const droppers = deliveries(setup, size, { churn: CHURN, droppers: 0.1 })

      return resultOf(
        { calm, churn, 'and 10 % droppers': droppers },
        {
          'one way in 22 s for 99 %': isBrief || (calm.oneWay[1] ?? 0) <= 22,
          'at most 0.1 % do not arrive': isBrief || droppers.neverArrived <= droppers.sent / 1_000,
          'no acknowledged message is lost': churn.lostSilently + droppers.lostSilently === 0,
        },
      )
    },
  },
  /** The size is the number of users of the hop. */
  cost: {
    size: 50,
    async run(size, { isBrief }) {
      const percent = await hopPercent(size)
      const goals = {
        '1 % of a core': percent.native <= 1,
        '5 % with noble': percent.noble <= 5,
      }

      return resultOf({ 'percent of a core': percent }, isBrief ? {} : goals)
    },
  },
}
