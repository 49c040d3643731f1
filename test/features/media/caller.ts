// Drives caller-page.ts in any browser, and measures the audio and video that arrive there.

import { setTimeout as sleep } from 'node:timers/promises'
import { pageScript, type ScriptedPage } from '../../support/pages/page-script.ts'
import type { actions } from './caller-page.ts'

type Actions = typeof actions

export type Caller = <Name extends keyof Actions>(
  name: Name,
  ...args: Parameters<Actions[Name]>
) => Promise<Awaited<ReturnType<Actions[Name]>>>

export async function createCaller(page: ScriptedPage): Promise<Caller> {
  const script = await pageScript(
    'caller',
    `export { actions } from './test/features/media/caller-page.ts'`,
  )
  await page.evaluate(`${script};0`)
  return ((name, ...args) =>
    page.evaluate(`caller.actions.${name}(...${JSON.stringify(args)})`)) as Caller
}

export async function eventually(what: string, isTrue: () => Promise<boolean>): Promise<void> {
  const untilMs = performance.now() + 45_000
  while (!(await isTrue())) {
    if (performance.now() > untilMs) {
      throw new Error(`timeout while waiting for ${what}`)
    }

    await sleep(200)
  }
}

/**
 * Waits for ten more video frames and half a second of audio from each sender. Silence does not
 * count.
 */
export async function waitForMedia(caller: Caller, senders = 1): Promise<void> {
  await eventually('the calls', async () => (await caller('received')).length === senders)

  const before = await caller('received')
  for (const [total, more] of [
    ['videoFrames', 10],
    ['audioPackets', 25],
    ['audioEnergy', 0.0001],
  ] as const) {
    await eventually(total, async () => {
      const now = await caller('received')

      // Firefox resets its counters after each offer.
      for (const [i, call] of before.entries()) {
        call[total] = Math.min(call[total], now[i]?.[total] ?? call[total])
      }

      return before.every((call, i) => (now[i]?.[total] ?? 0) >= call[total] + more)
    })
  }
}

/** Measures the video of each call for four seconds. */
export async function measureVideo(caller: Caller) {
  const before = await caller('received')
  await sleep(4_000)
  return (await caller('received')).map((now, i) => {
    const perMs = (total: 'videoFrames' | 'bytes') =>
      (now[total] - (before[i]?.[total] ?? 0)) / (now.atMs - (before[i]?.atMs ?? 0))
    return {
      width: now.width,
      perSecond: Math.round(perMs('videoFrames') * 1_000),
      kbits: Math.round(perMs('bytes') * 8),
    }
  })
}

/** Sends a chat message in each direction, and checks that both take the path given by `via`. */
export async function checkChatPath(
  via: 'direct' | 'relay',
  pair: readonly Caller[],
): Promise<void> {
  for (const caller of pair) {
    await eventually(`a ${via} link`, async () => (await caller('vias')).join() === via)
  }

  for (const caller of pair) {
    await caller('send', 'hello')
  }

  for (const caller of pair) {
    await eventually(`a message over the ${via} link`, async () =>
      (await caller('takeMessages')).includes(`hello by ${via}`),
    )
  }
}

export const waitUntilBlocked = (caller: Caller, reason: string) =>
  eventually(`the event blocked with ${reason}`, async () =>
    (await caller('blockages')).includes(reason),
  )

export const waitForNoTurnReport = (caller: Caller) => waitUntilBlocked(caller, 'no-turn')
