// Starts a malicious edge, which behaves honestly until a test orders it to misbehave. An
// attacker's page, the accomplice, can connect to it.

import { join } from 'node:path'
import type { Page } from 'playwright-core'
import type { TestBrowser } from '../browser.ts'
import { bundled } from '../bundles.ts'
import { LocalEdge } from '../local-edge.ts'
import type * as Mallory from './mallory.ts'
import { ACCOMPLICE_PATH, ORDERS_PATH, type Order } from './orders.ts'

declare global {
  /** The exports of mallory.ts, in the page of the accomplice. */
  var mallory: typeof Mallory
}

const FOLDER = join('test', 'support')

export function startMaliciousEdge(): Promise<LocalEdge> {
  return LocalEdge.start({ entry: join(FOLDER, 'malicious-edge', 'worker.ts') })
}

/** Makes the edge behave as `order` specifies in the given room, from now on. */
export async function order(edge: LocalEdge, room: string, order: Order): Promise<void> {
  const query = new URLSearchParams({ room, order: JSON.stringify(order) })
  const { status } = await fetch(`${edge.url}${ORDERS_PATH}?${query}`, { method: 'POST' })
  if (status !== 204) {
    throw new Error(`the malicious edge rejected the order with status ${status}`)
  }
}

export async function openAccomplice(
  browser: TestBrowser,
  edge: LocalEdge,
  room: string,
): Promise<Page> {
  const page = await browser.page()
  const files = await bundled({
    entryPoints: [join(FOLDER, 'accomplice', 'mallory.ts')],
    bundle: true,
    format: 'iife',
    globalName: 'mallory',
    target: 'es2022',
  })

  const [content = ''] = files.values()
  await page.addScriptTag({ content })

  const url = `${edge.url.replace(/^http/, 'ws')}${ACCOMPLICE_PATH}?${new URLSearchParams({ room })}`
  await page.evaluate((url) => mallory.conspire(url), url)
  return page
}
