// Runs subscribers in Chromium pages, which exchange messages while the edge is killed.

import type { Page } from 'playwright-core'
import type { Topic, TopicMessageInfo } from '../../../../client/features/topics/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'

declare global {
  var subscriber: {
    readonly waypost: ReadyWaypost
    readonly topic: Topic<string>
    readonly received: {
      readonly text: string
      readonly via: TopicMessageInfo['via']
    }[]
    /** The outcome of each `send` so far: 'sent', or the code of its error. */
    readonly outcomes: string[]
    neighbours(): number
  }
}

export function subscribeIn(
  page: Page,
  edge: string,
  name: string,
  options: { readonly mesh?: boolean } = { mesh: true },
): Promise<void> {
  return page.evaluate(
    async ([edge, name, options]) => {
      const waypost = await sdk.connect(edge)
      const topic = await sdk.openTopic<string>(waypost, name, options).ready
      const report = () =>
        waypost.status().report as { connections?: { overlays: { neighbours: number }[] } }
      globalThis.subscriber = {
        waypost,
        topic,
        received: [],
        outcomes: [],
        neighbours: () => report().connections?.overlays[0]?.neighbours ?? 0,
      }

      topic.on('message', (text, { via }) => subscriber.received.push({ text, via }))
    },
    [edge, name, options] as const,
  )
}

export async function hasNeighbours(page: Page, count: number, timeout = 60_000): Promise<void> {
  await page.waitForFunction((count) => subscriber.neighbours() >= count, count, {
    timeout,
    polling: 200,
  })
}

/** Makes each page send one message per round. `halfway` runs while messages are in flight. */
export async function converse(
  pages: readonly Page[],
  rounds: number,
  roundMs: number,
  halfway: () => Promise<void>,
) {
  const talking = pages.map((page, number) =>
    page.evaluate(
      async ([number, offsetMs, rounds, roundMs]) => {
        const sends = Array.from({ length: rounds }, async (_, round) => {
          await new Promise((resolve) => setTimeout(resolve, offsetMs + round * roundMs))
          void subscriber.topic.send(`${number} ${round}`).then(
            () => subscriber.outcomes.push('sent'),
            ({ code }) => subscriber.outcomes.push(code),
          )
        })

        await Promise.all(sends)
      },
      [number, (number * roundMs) / pages.length, rounds, roundMs] as const,
    ),
  )

  const each = (pages.length - 1) * rounds
  const hears = (page: Page, count: number) =>
    page.waitForFunction((count) => subscriber.received.length >= count, count, {
      timeout: 30_000,
      polling: 50,
    })

  await hears(pages[0] as Page, each / 3)
  await halfway()
  await Promise.all(talking)
  await Promise.allSettled(pages.map((page) => hears(page, each)))

  const lists = await Promise.all(pages.map((page) => page.evaluate(() => subscriber.received)))
  const distinct = lists.reduce((sum, list) => sum + new Set(list.map(({ text }) => text)).size, 0)
  const all = lists.flat()
  const outcomes = await Promise.all(pages.map((page) => page.evaluate(() => subscriber.outcomes)))

  return {
    // Without the relay, a `send` waits until it times out.
    rejected: outcomes.flat().filter((outcome) => outcome !== 'sent' && outcome !== 'timeout')
      .length,
    expected: each * pages.length,
    missed: each * pages.length - distinct,
    doubled: all.length - distinct,
    direct: all.filter(({ via }) => via === 'direct').length,
  }
}
