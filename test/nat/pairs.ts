// Connects every pair of NAT types, and prints how quickly the two clients exchange messages and
// over which path. There is no TURN server, so the edge's relay is used whenever ICE fails. The run
// fails if a pair cannot communicate, uses the relay although ICE could connect it, or attempts a
// direct connection that it should have skipped.

import type { Page } from 'playwright-core'
import type { ReadyRoom, ReadyWaypost } from '../../client/index.ts'
import { edge, type Lab, natlab } from './lab.ts'

export const TYPES = [
  'public',
  'full-cone',
  'restricted',
  'port-restricted',
  'symmetric',
  'udp-blocked',
] as const
type Type = (typeof TYPES)[number]

/** What `status().nat` must report behind each type of NAT. */
export const DETECTED_AS: Readonly<Record<Type, string>> = {
  public: 'open',
  'full-cone': 'cone',
  restricted: 'cone',
  'port-restricted': 'cone',
  symmetric: 'symmetric',
  'udp-blocked': 'udp-blocked',
}

declare global {
  var here: {
    readonly waypost: ReadyWaypost
    readonly room: ReadyRoom
    readonly heard: { at: number; text: string; via: string }[]
  }
}

/**
 * Time limit for finding a direct path or skipping the attempt. An attempt that is not skipped
 * takes longer than this to fail.
 */
const VERDICT_WITHIN_MS = 14_000

/**
 * Returns whether STUN is enough for a direct connection. Neither side may block UDP, and one side
 * must be able to predict the other's port.
 */
export function canBeDirect(a: Type, b: Type): boolean {
  if (a === 'udp-blocked' || b === 'udp-blocked') {
    return false
  }

  const hard = (x: Type, y: Type) =>
    x === 'symmetric' && (y === 'symmetric' || y === 'port-restricted')
  return !hard(a, b) && !hard(b, a)
}

export interface Outcome {
  readonly talksAfterMs: number
  readonly verdict: string | undefined
  readonly verdictAfterMs: number
}

export async function enter(page: Page, room: string, relayOnly = false): Promise<string> {
  return page.evaluate(
    async ([edge, room, relayOnly]) => {
      const waypost = await sdk.connect(edge, { relayOnly })
      const heard: { at: number; text: string; via: string }[] = []
      const joined = await waypost.room(room).ready
      joined.channel<string>('chat').on('message', (text, { via }) => {
        heard.push({ at: performance.now(), text, via })
      })
      globalThis.here = { waypost, room: joined, heard }

      return waypost.id
    },
    [edge, room, relayOnly] as const,
  )
}

/** Returns the reason why this pair must skip its direct attempt, or undefined if it should try. */
function relayReason(a: Type, b: Type): string | undefined {
  if (a === 'udp-blocked' || b === 'udp-blocked') {
    return 'udp-blocked'
  }

  return a === 'symmetric' && b === 'symmetric' ? 'symmetric-nats' : undefined
}

/**
 * Resolves to `direct`, to the reason for using the relay, or to undefined if the attempt is still
 * in progress.
 */
function verdictOf(page: Page, timeout: number): Promise<string | undefined> {
  const verdict = () => {
    const [link] = here.waypost.status().links
    return link?.via === 'direct' ? 'direct' : link?.notDirect
  }

  return page.waitForFunction(verdict, undefined, { timeout, polling: 20 }).then(
    (handle) => handle.jsonValue(),
    () => undefined,
  )
}

/** Connects two new clients, neither of which knows its NAT type yet. */
async function meet(a: Page, b: Page, room: string, waitMs = VERDICT_WITHIN_MS): Promise<Outcome> {
  const idA = await enter(a, room)
  const startedAtMs = Date.now()
  await enter(b, room)
  await b.evaluate((to) => here.room.channel('chat').send('hello', { to }), idA)

  const talksAfterMs = Date.now() - startedAtMs
  const verdict = await verdictOf(b, waitMs)
  return { talksAfterMs, verdict, verdictAfterMs: Date.now() - startedAtMs }
}

/**
 * Joins a new client from the second page. Resolves to the number of offers that the pages
 * answered, each of which starts ICE checks.
 */
async function checksWithNewcomer(a: Page, b: Page, room: string): Promise<number> {
  await b.evaluate(() => here.waypost.close())
  await a.waitForFunction(() => here.room.peers.length === 0)

  for (const page of [a, b]) {
    await page.evaluate('answers = 0')
  }

  await enter(b, room)
  await verdictOf(b, VERDICT_WITHIN_MS)
  return (await a.evaluate<number>('answers')) + (await b.evaluate<number>('answers'))
}

function countAnswers(): void {
  const { setLocalDescription } = RTCPeerConnection.prototype
  const counts = Object.assign(globalThis, { answers: 0 })
  RTCPeerConnection.prototype.setLocalDescription = function (
    this: RTCPeerConnection,
    ...args: unknown[]
  ) {
    counts.answers += this.signalingState === 'have-remote-offer' ? 1 : 0
    return Reflect.apply(setLocalDescription, this, args)
  }
}

/** Returns this pair's table cell and any failures. */
async function checkPair(
  a: Page,
  b: Page,
  typeA: Type,
  typeB: Type,
): Promise<[string, problem?: string]> {
  const room = `${typeA}-${typeB}`
  const expected = canBeDirect(typeA, typeB) ? 'direct' : relayReason(typeA, typeB)
  const { talksAfterMs, verdict, verdictAfterMs } = await meet(
    a,
    b,
    room,
    expected ? undefined : 5_000,
  )

  const cell = `${talksAfterMs} ms; ${verdict === undefined ? 'tries' : `${verdict} ${verdictAfterMs} ms`}`
  if (verdict !== expected) {
    return [cell, `ended as ${verdict}, not as ${expected}`]
  }

  const nat = await (await a.waitForFunction(() => here.waypost.status().nat)).jsonValue()

  // A browser hides its own address from the page, so having no NAT can look like a cone NAT.
  if (nat !== DETECTED_AS[typeA] && !(typeA === 'public' && nat === 'cone')) {
    return [cell, `detected the first NAT as ${nat}`]
  }

  // A client that knows that its UDP is blocked says so, and a newcomer then has no reason to try.
  if (typeA === 'udp-blocked') {
    if ((await checksWithNewcomer(a, b, room)) > 0) {
      return [cell, 'attempted a direct connection to a new peer although UDP is blocked']
    }
  }

  return [cell]
}

const leave = (pages: readonly Page[]) =>
  Promise.allSettled(pages.map((page) => page.evaluate(() => here.waypost.close())))

export async function pairs(lab: Lab, print: (line: string) => void): Promise<string[]> {
  const problems: string[] = []
  const pages = new Map<string, Page>()

  for (const client of TYPES.flatMap((type) => [`${type}-a`, `${type}-b`])) {
    const page = await lab.page(client)
    await page.evaluate(countAnswers)
    pages.set(client, page)
  }

  print(`| joins second ↓ was there → | ${TYPES.join(' | ')} |`)
  print(`|${' --- |'.repeat(TYPES.length + 1)}`)

  for (const typeB of TYPES) {
    const cells: string[] = []
    for (const typeA of TYPES) {
      const [a, b] = [pages.get(`${typeA}-a`) as Page, pages.get(`${typeB}-b`) as Page]
      const [cell, problem] = await checkPair(a, b, typeA, typeB).catch((error) => [
        '**nothing**',
        `could not exchange messages: ${String(error).split('\n')[0]}`,
      ])
      cells.push(cell ?? '')

      if (problem !== undefined) {
        problems.push(`${typeA} with ${typeB} ${problem}`)
      }

      await leave([a, b])
    }

    print(`| **${typeB}** | ${cells.join(' | ')} |`)
  }

  return problems
}

/**
 * Two clients on the same LAN must connect directly, even if one of them knows that its NAT blocks
 * connections from outside.
 */
export async function neighbours(lab: Lab, print: (line: string) => void): Promise<string[]> {
  const problems: string[] = []
  for (const type of ['symmetric', 'udp-blocked'] as const) {
    await natlab('nat', type, type)

    for (const end of ['a', 'b']) {
      await natlab('client', `${type}-${end}`, type)
    }

    const [a, b] = [await lab.page(`${type}-a`), await lab.page(`${type}-b`)]
    const first = await meet(a, b, type)
    await a.waitForFunction((type) => here.waypost.status().nat === type, type)
    await leave([b])
    await enter(b, type)

    const second = await verdictOf(b, VERDICT_WITHIN_MS)
    print(`${type}: ${first.verdict} at first, ${second} with the NAT known`)

    if (first.verdict !== 'direct' || second !== 'direct') {
      problems.push(`two clients behind the same ${type} NAT stayed on the relay`)
    }

    await Promise.all([a, b].map((page) => page.context().close()))
  }

  return problems
}
