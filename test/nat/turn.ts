// Checks that pairs whose NATs prevent a direct connection can connect through the emulator's TURN
// server, and stay connected after their first credentials expire. Prints a table, and fails if a
// pair disconnects or loses a message.

import type { Page } from 'playwright-core'
import type { Report } from '../support/clients/report.ts'
import type { Lab } from './lab.ts'
import { enter } from './pairs.ts'

const LIFETIME_MS = 10_000
const SERVER = '198.51.100.20'

/**
 * Edge settings with the emulator's TURN secret. TURN is offered over UDP, and over TCP for clients
 * whose UDP is blocked.
 */
export const LAB_TURN = {
  TURN_URLS: `turn:${SERVER}:3478?transport=udp,turn:${SERVER}:443?transport=tcp`,
  TURN_SECRET: 'natlab',
  TEST_TURN_LIFETIME_MS: String(LIFETIME_MS),
}

const PAIRS = [
  ['symmetric', 'symmetric'],
  ['symmetric', 'port-restricted'],
  ['udp-blocked', 'symmetric'],
] as const

export const UNREACHABLE = PAIRS.flatMap(([a, b], at) => [`a${at}=${a}`, `b${at}=${b}`])

/**
 * Sends messages continuously from one page to the other, for more than twice the lifetime of the
 * credentials.
 */
async function talk(a: Page, b: Page, room: string) {
  const idA = await enter(a, room)
  const startedAtMs = Date.now()
  const idB = await enter(b, room)
  await b.waitForFunction(
    (id) => here.waypost.status().links.some((link) => link.peer === id && link.via === 'direct'),
    idA,
    { timeout: 20_000 },
  )

  const directAfterMs = Date.now() - startedAtMs
  const said = await a.evaluate(
    async ([to, forMs]) => {
      const untilMs = performance.now() + forMs
      const sends: Promise<unknown>[] = []

      for (; performance.now() < untilMs; await new Promise((resolve) => setTimeout(resolve, 50))) {
        sends.push(here.room.channel('chat').send(String(sends.length), { to }))
      }

      await Promise.all(sends)
      return sends.length
    },
    [idB, 2.5 * LIFETIME_MS] as const,
  )

  const { heard, ways, silenceMs } = await b.evaluate(() => {
    const gaps = here.heard.slice(1).map(({ at }, i) => at - (here.heard[i]?.at ?? 0))
    const ways = [...new Set(here.heard.map(({ via }) => via))]
    return {
      heard: here.heard.map(({ text }) => text),
      ways,
      silenceMs: Math.round(Math.max(...gaps)),
    }
  })

  const given = await a.evaluate(
    () => (here.waypost.status().report as Report).turn?.successes ?? 0,
  )

  for (const page of [a, b]) {
    await page.evaluate(() => here.waypost.close())
  }

  const right = heard.length === said && heard.every((text, i) => text === String(i))
  return { directAfterMs, said, heard: heard.length, right, ways, silenceMs, given }
}

export async function throughTurn(
  lab: Lab,
  print: (line: string) => void,
  isBrief: boolean,
): Promise<string[]> {
  const problems: string[] = []
  print(
    '| pair | direct after | messages heard of those said | ways | longest silence | credentials given |',
  )
  print('| --- | --- | --- | --- | --- | --- |')

  for (const [at, names] of (isBrief ? PAIRS.slice(0, 1) : PAIRS).entries()) {
    const name = names.join(' with ')
    const pages = await Promise.all([lab.page(`a${at}`), lab.page(`b${at}`)])

    try {
      const { directAfterMs, said, heard, right, ways, silenceMs, given } = await talk(
        ...pages,
        name,
      )
      const way = ways.join(', ')
      print(
        `| ${name} | ${directAfterMs} ms | ${heard} of ${said} | ${way} | ${silenceMs} ms | ${given} |`,
      )

      if (!right) {
        problems.push(`${name}: messages were lost, duplicated or reordered`)
      }

      if (given < 3) {
        problems.push(`${name}: credentials were issued only ${given} times`)
      }
    } catch (error) {
      problems.push(`${name} did not connect: ${String(error).split('\n')[0]}`)
    }
  }

  return problems
}
