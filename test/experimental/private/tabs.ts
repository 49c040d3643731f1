// Runs twelve Chromium tabs as hops and twenty users in Node, with real encryption and the real
// tick interval. One hop in each layer is closed while messages are in flight.

import { setTimeout as pause } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import type { PrivateRoutes } from '../../../client/experimental/private/index.ts'
import { LAYERS } from '../../../protocol/experimental/private/directory.ts'
import type { LongRunOptions, LongRunResult } from '../../support/long-run.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { openPeer, type PrivatePeer } from './peers.ts'

declare global {
  var hopRoutes: PrivateRoutes
}

async function openHops(browser: TestBrowser, edge: string): Promise<Page[]> {
  const pages = [await browser.page()]
  while (pages.length < 12) {
    pages.push(await browser.tabBeside(pages[0] as Page))
  }

  const open = async (edge: string) => {
    globalThis.hopRoutes = await sdk.openPrivateRoutes(await sdk.connect(edge), { hop: true }).ready
  }
  await Promise.all(pages.map((page) => page.evaluate(open, edge)))

  return pages
}

/** Makes each user send a message to the next user, at a random moment within `spreadMs`. */
function writeAround(
  users: readonly PrivatePeer[],
  addresses: readonly string[],
  round: string,
  spreadMs: number,
) {
  return Promise.all(
    users.map(async ({ tips }, number) => {
      await pause(Math.random() * spreadMs)
      const [next, text, sentAtMs] = [(number + 1) % users.length, `${round} ${number}`, Date.now()]
      const via = await tips.send(text, { to: addresses[next] as string }).then(
        ({ via }) => via,
        () => 'rejected',
      )

      return {
        text,
        via,
        sentAtMs,
        resolvedMs: Date.now() - sentAtMs,
        recipient: users[next] as PrivatePeer,
      }
    }),
  )
}

type Sent = Awaited<ReturnType<typeof writeAround>>
const copiesOf = ({ text, recipient }: Sent[0]) =>
  recipient.received.filter((received) => received.text === text)

function summaryOf(sent: Sent): string {
  const seconds = (all: number[]) => {
    const sorted = all.sort((a, b) => a - b).map((ms) => (ms / 1_000).toFixed(1))
    return `median ${sorted[sorted.length >> 1]} s, longest ${sorted.at(-1)} s`
  }
  const oneWay = sent.flatMap((each) => copiesOf(each).map(({ atMs }) => atMs - each.sentAtMs))
  const mailed = sent.filter(({ via }) => via === 'mailbox').length

  return `${sent.length} sent, ${mailed} by mailbox; one way ${seconds(oneWay)}; resolved ${seconds(sent.map(({ resolvedMs }) => resolvedMs))}`
}

export async function tabsAsHops(
  tickMs: number,
  { print }: LongRunOptions,
): Promise<LongRunResult> {
  const [edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { PRIVATE_TICK_MS: tickMs } }),
    TestBrowser.launch(),
  ])
  const users: PrivatePeer[] = []
  const until = async (isDone: () => boolean, ticks: number) => {
    for (let left = ticks; left > 0 && !isDone(); left--) {
      await pause(tickMs)
    }
  }

  try {
    const pages = await openHops(browser, edge.url)
    while (users.length < 20) {
      users.push(await openPeer(edge.url, { hop: false }))
    }

    await until(
      () => users.every(({ routes }) => routes.status().isReady && routes.status().hops === 12),
      60,
    )
    const layers = await Promise.all(
      pages.map((page) => page.evaluate(() => hopRoutes.status().layer)),
    )
    print(`layers: ${layers.toSorted().join(' ')}; ${JSON.stringify(users[0]?.routes.status())}`)

    const addresses = await Promise.all(users.map(({ routes }) => routes.address()))
    const calm = await writeAround(users, addresses, 'calm', 3 * tickMs)
    print(`all hops up: ${summaryOf(calm)}`)

    const sending = writeAround(users, addresses, 'closing', 5 * tickMs)
    await pause(3 * tickMs)
    await Promise.all(LAYERS.map((layer) => pages[layers.indexOf(layer)]?.close()))

    const closing = await sending
    const all = [...calm, ...closing]
    await until(() => all.every((each) => copiesOf(each).length > 0), 12)

    const faults = all.flatMap((each) =>
      each.via === 'rejected' || copiesOf(each).length !== 1
        ? [`'${each.text}' had the outcome ${each.via}, and arrived ${copiesOf(each).length} times`]
        : [],
    )

    return {
      faults,
      counts: { 'all hops up': summaryOf(calm), 'three hops closed': summaryOf(closing) },
    }
  } finally {
    await Promise.all(users.map(({ waypost }) => waypost.close()))
    await browser.close()
    await edge.stop()
  }
}
