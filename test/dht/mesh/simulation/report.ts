// Defines the scenarios of the mesh simulator, and formats their results as text.

import { type ExperimentOptions, experiment } from './experiment.ts'

type Scenario = Omit<ExperimentOptions, 'seed' | 'peers'>

const MALICIOUS = { maliciousShare: 0.2 } as const
const ONE_PATH = { paths: 1, pathsMax: 1 } as const

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  calm: { churn: false },
  churn: {},
  short: { minutes: 3, lookups: 400 },
  measured: { measured: true },
  absent: { absent: true, minutes: 5, lookups: 300 },
  'edge-away': { edgeGoneAfterMinutes: 0, minutes: 30 },
  'absent-thorough': { absent: true, minutes: 5, lookups: 300, thorough: true },
  'lies-thorough': { ...MALICIOUS, malice: 'lies', thorough: true },
  'drops-thorough': { ...MALICIOUS, malice: 'drops', thorough: true },
  drops: { ...MALICIOUS, malice: 'drops' },
  'drops-one-path': { ...MALICIOUS, malice: 'drops', ...ONE_PATH },
  lies: { ...MALICIOUS, malice: 'lies' },
  'lies-short': { ...MALICIOUS, malice: 'lies', minutes: 1, lookups: 300 },
  'lies-one-path': { ...MALICIOUS, malice: 'lies', ...ONE_PATH },
  'sybils-8': { malice: 'lies', sybilsOfEach: 8, records: 100 },
  'sybils-20': { malice: 'lies', sybilsOfEach: 20, records: 100 },
}

export function runScenario(
  name: string,
  peers: number,
  seed: number,
  extra: Scenario = {},
): Readonly<Record<string, string>> {
  const outcome = experiment({ seed, peers, ...SCENARIOS[name], ...extra })
  const { ours, baseline } = outcome
  const share = (value: number) => `${(100 * value).toFixed(1)} %`
  const of = ({ successShare, p50Ms, p99Ms, meanHops, hopsMax }: typeof ours) =>
    `${share(successShare)} found, p50 ${p50Ms.toFixed(0)} ms, p99 ${p99Ms.toFixed(0)} ms, ${meanHops.toFixed(1)} hops, at most ${hopsMax}`

  return {
    mesh: of(ours),
    ...(extra.baseline && { baseline: of(baseline) }),
    paths: outcome.paths.toFixed(1),
    'newest version found': share(outcome.newestShare),
    'found, by fifths of time': outcome.successByTime.map(share).join(', '),
    'peers at the end': `${outcome.peersAtEnd}`,
    'links of each': outcome.meanLinks.toFixed(1),
    'copies of each record': outcome.meanCopies.toFixed(1),
    'cost of a lookup': `${outcome.messagesOfLookup.toFixed(1)} messages, ${outcome.kilobytesOfLookup.toFixed(1)} kB`,
    'settled p50': `${outcome.settledP50Ms.toFixed(0)} ms`,
    'nothing found p50': `${outcome.nothingP50Ms.toFixed(0)} ms`,
    drops: JSON.stringify(outcome.drops),
    hash: outcome.hash,
  }
}
