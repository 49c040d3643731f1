// Prints the results of the load balancing study:
// `npm run test:long -- core --balancing 100000`.

import { simulateFailover } from '../../test/core/load-balancing/failover-clients.ts'
import { Crowd, METHODS } from './clients.ts'

const RELAYS = 24

export function balanceReport(clients: number, seed: number): void {
  const stale = Math.max(1, Math.floor(clients / 600))
  const crowd = new Crowd({ clients, relays: RELAYS, seed, stale })
  console.log(`${clients} clients, ${RELAYS} relays, loads ${stale} clients old, seed ${seed}`)
  console.log(
    '| strategy | max / mean | p50 ms | p90 ms | p90 / p90 of the bounded oracle | p90 of round trip / round trip to the nearest relay |',
  )
  console.log('|---|---|---|---|---|---|')

  const outcomes = METHODS.map((method) => crowd.play(method))
  const oracleMs = outcomes.find(({ method }) => method === 'oracle, bounded')?.p90Ms ?? 1

  for (const { method, maxOverMean, p50Ms, p90Ms, p90OfRatios } of outcomes) {
    const columns = [
      maxOverMean.toFixed(2),
      p50Ms.toFixed(0),
      p90Ms.toFixed(0),
      (p90Ms / oracleMs).toFixed(2),
    ]

    console.log(`| ${method} | ${columns.join(' | ')} | ${p90OfRatios.toFixed(1)} |`)
  }

  for (const outageMs of [20_000, 600_000]) {
    for (const networks of [1, 1_000]) {
      const outcome = simulateFailover({ clients, seed, outageMs, networks })
      console.log(
        `first edge down for ${outageMs / 1_000} s, ${networks} networks: ${JSON.stringify(outcome)}`,
      )
    }
  }
}
