// Tests downloading a file whose only provider closes its tab. The test spends most of its time
// waiting, so it is in a separate file that can run in parallel with other tests.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { getFile, putFile, waitForProgress } from './provided-file.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ cheapNodeIds: true }),
  ])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('rejects get() with `peer-unreachable` if the only provider closes during the transfer', async () => {
  const [alice, bob] = [await PageClient.open(browser), await PageClient.open(browser)]
  for (const peer of [alice, bob]) {
    await peer.joins(edge.url, 'gone')
  }

  const { cid } = await putFile(alice)
  const got = getFile(bob, cid)
  await waitForProgress(bob, 0.1)
  await alice.page.close()
  expect(await got).toBe('peer-unreachable')
})
