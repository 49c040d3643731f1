// Tests revoking a user's access while the user has a direct connection to another member.

import { expect, it, onTestFinished } from 'vitest'
import { ACCESS_LEASE_MS } from '../../support/clients/tokens.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('a revoked user is removed from the room and loses its direct connection', async () => {
  const edge = await LocalEdge.start({
    entry: 'test/core/access/hook-worker.edge.ts',
    vars: { ACCESS_LEASE_MS },
  })
  onTestFinished(() => edge.stop())
  const browser = await TestBrowser.launch()
  onTestFinished(() => browser.close())
  await fetch(`${edge.url}/users/anonymous`, { method: 'PUT', body: '{}' })
  const [ada, eve] = await openPair(browser, edge.url)
  await areLinked(ada, eve, 'direct')
  await fetch(`${edge.url}/users/${eve.id}`, { method: 'PUT', body: 'false' })
  await eve.isIn('closed')
  await ada.sees()
  const directLinks = () =>
    ada.page.evaluate(() => tab.waypost.status().links.filter(({ via }) => via === 'direct'))
  await expect.poll(directLinks).toEqual([])
})
