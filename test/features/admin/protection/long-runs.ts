// The long runs for attack protection. Each flood lasts long enough for the edge to block its
// request patterns.

import type { LongRun, LongRuns } from '../../../support/long-run.ts'
import { attack } from './attack.ts'

const ALERT_MS_MAX = 60_000

export const runs: LongRuns = {
  /**
   * Floods an edge with ten attackers per honest user. Some attackers have a pass, and send floods
   * of frames and huge messages.
   */
  flood: flooding(true),
  /**
   * Floods an edge with attackers that have no pass. These are the only attackers that the edge can
   * block by pattern.
   */
  strangers: flooding(false),
}

function flooding(hasPasses: boolean): LongRun {
  return {
    size: 100,
    async run(people, { print, isBrief }) {
      const terms = {
        people,
        hasPasses,
        connections: 10 * people,
        perSecond: 3 * people,
        calmMs: isBrief ? 1_000 : 10_000,
        floodMs: isBrief ? 2_000 : 80_000,
        print,
      }

      const { before, during, alertMs, joins, notices, hostile, edgeShare } = await attack(terms)
      for (const { text } of notices) {
        print(text)
      }

      const faults = [
        !isBrief &&
          !(alertMs !== undefined && alertMs < ALERT_MS_MAX) &&
          'no alert arrived within 60 s',
        !isBrief &&
          during.p95Ms > 2 * before.p95Ms &&
          `the users' p95 latency grew from ${before.p95Ms} to ${during.p95Ms} ms`,
        Object.keys(joins).some((outcome) => outcome !== 'welcome') &&
          'a peer with a pass was refused',
        during.closed > 0 && `${during.closed} user sockets were closed`,
      ]

      const counts = {
        alertMs,
        joins: JSON.stringify(joins),
        edgeShare: JSON.stringify(edgeShare),
        ...hostile,
      }

      return { faults: faults.filter((fault) => fault !== false), counts }
    },
  }
}
