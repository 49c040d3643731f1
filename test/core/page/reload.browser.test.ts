// Tests what happens when a page is reloaded.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('a reloaded page has the same id and pass, and reaches its peers again', async () => {
  const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
  await alice.joins(edge.url, 'return', { identity: 'alice' })
  await bob.joins(edge.url, 'return')
  await alice.sends('before', { to: bob })
  await bob.receives('before')

  const { id } = alice
  let passes = 0
  alice.page.on('request', (request) => {
    if (request.url().includes('/v1/passes')) {
      passes++
    }
  })

  await alice.page.reload()
  await alice.page.waitForFunction('globalThis.ready === true')
  await alice.joins(edge.url, 'return', { identity: 'alice' })
  expect(alice.id).toBe(id)
  await Promise.all([alice.sees(bob), bob.sees(alice)])
  await bob.sends('welcome back', { to: alice })
  await alice.receives('welcome back')
  await alice.sends('after', { to: bob })
  await bob.receives('after')
  expect(passes).toBe(0)
  await areLinked(alice, bob, 'direct')
})

it('the status report names the implementation of each algorithm', async () => {
  const alice = await PageClient.open(browser)
  await alice.joins(edge.url, 'report')
  const { crypto } = await alice.report()
  expect(Object.keys(crypto).sort()).toEqual(['aead', 'hash', 'kem', 'signature'])
})
