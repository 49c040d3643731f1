// Connects real peers through symmetric NATs, with and without port prediction, and prints how
// often the first attempt finds a direct path. There is no TURN server, and TCP hole punching fails
// at these NATs, so only a prediction can make a link direct. Each case has its own NATs, and all
// cases run in parallel. Every round uses new clients with default settings.

import { edge, type Lab, within } from '../../nat/lab.ts'
import { enter } from '../../nat/pairs.ts'
import { startAgent } from './agent.ts'

interface Case {
  /** The NAT of the peer that waits in the room, which is always a Node peer. */
  readonly first: keyof typeof STEPS
  /** The NAT of the peer that joins it. */
  readonly second: string
  readonly isBrowser?: true
  /** How many unrelated UDP flows pass through the first NAT per second. */
  readonly noise?: number
  /** With `sometimes`, the outcome depends on timing, so it is only reported. */
  readonly direct: 'always' | 'sometimes' | 'never'
}

const STEPS = { sequential: 1, descending: -2, symmetric: undefined }

const CASES: readonly Case[] = [
  { first: 'sequential', second: 'port-restricted', direct: 'always' },
  { first: 'sequential', second: 'port-restricted', isBrowser: true, direct: 'always' },
  { first: 'sequential', second: 'sequential', direct: 'always' },
  { first: 'descending', second: 'sequential', direct: 'always' },
  { first: 'sequential', second: 'port-restricted', noise: 10, direct: 'sometimes' },
  { first: 'sequential', second: 'sequential', noise: 10, direct: 'sometimes' },
  { first: 'symmetric', second: 'port-restricted', direct: 'never' },
]

export const PREDICTION_NATS = CASES.flatMap(({ first, second }, i) => [
  `a${i}=${first}`,
  `b${i}=${second}`,
])

/** This is shorter than the time after which a failed attempt is repeated. */
const DIRECT_WITHIN_MS = 10_000
/** An address in the lab at which nothing answers. */
const NOWHERE = '198.51.100.99'

export async function portPrediction(
  lab: Lab,
  print: (line: string) => void,
  rounds: number,
): Promise<string[]> {
  const results = await Promise.all(CASES.map((each, i) => measure(lab, each, i, rounds)))
  print(
    '| Node peer behind | other peer | direct without prediction | with prediction | median time to direct |',
  )
  print('| --- | --- | --- | --- | --- |')

  for (const { row } of results) {
    print(row)
  }

  return results.flatMap(({ faults }) => faults)
}

async function measure(
  lab: Lab,
  { first, second, isBrowser, noise, direct }: Case,
  i: number,
  rounds: number,
) {
  using node = startAgent(within(`a${i}`))
  using other = startAgent(within(`b${i}`))
  const page = isBrowser && (await lab.page(`b${i}`))

  if (noise) {
    await node('makeNoise', NOWHERE, noise)
  }

  const name = `${first}${noise ? `, ${noise} other flows per second` : ''} | ${page ? 'Chromium' : 'Node'} behind ${second}`
  const faults: string[] = []

  /**
   * Resolves to the time from the second peer's start until the link is direct, for each
   * round in which it became direct.
   */
  async function meet(options: { portPrediction?: false }): Promise<number[]> {
    const timesMs: number[] = []
    for (let round = 0; round < rounds; round++) {
      const room = crypto.randomUUID()
      await node('connect', edge, options)
      await node('join', room)

      const startMs = Date.now()
      await (page
        ? enter(page, room)
        : other('connect', edge, options).then(() => other('join', room)))

      if ((await node('transport', DIRECT_WITHIN_MS)) !== 'relay') {
        timesMs.push(Date.now() - startMs)
      }

      const { type, step } = await node('nat')
      if (type !== 'symmetric' || (STEPS[first] && !noise && step !== STEPS[first])) {
        faults.push(
          `${name}: the NAT was detected as ${type} with step ${step} in round ${round} of ${JSON.stringify(options)}`,
        )
      }

      await Promise.all([
        node('close'),
        page ? page.evaluate(() => here.waypost.close()) : other('close'),
      ])
    }

    return timesMs.sort((one, other) => one - other)
  }

  const [without, predicted] = [await meet({ portPrediction: false }), await meet({})]
  if (without.length > 0) {
    faults.push(`${name}: the peers connected without prediction, so the case shows nothing`)
  }

  if (direct !== 'sometimes' && predicted.length !== (direct === 'always' ? rounds : 0)) {
    faults.push(`${name}: ${predicted.length} of ${rounds} links were direct`)
  }

  const medianMs = predicted[Math.floor(predicted.length / 2)]
  const median = medianMs === undefined ? '' : `${(medianMs / 1_000).toFixed(1)} s`
  return {
    faults,
    row: `| ${name} | ${without.length} of ${rounds} | ${predicted.length} of ${rounds} | ${median} |`,
  }
}
