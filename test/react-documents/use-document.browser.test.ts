// Tests `useDocument` in Chromium, with React's StrictMode enabled.

import { expect, it, onTestFinished } from 'vitest'
import { bundleClient } from '../../scripts/client-bundle.ts'
import { TestBrowser } from '../support/browser.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

it('components share a document, re-render when its status or name changes, and close it when unmounted', {
  tags: ['slow'],
}, async () => {
  const [edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    pageScript('app', "export * from './test/react-documents/app.ts'"),
  ])
  onTestFinished(() => browser.close().then(() => edge.stop()))
  const page = await browser.page()
  let openSockets = 0
  page.on('websocket', (socket) => {
    if (!socket.url().includes('/documents/')) return
    openSockets++
    socket.on('close', () => openSockets--)
  })
  const shows = (text: string) => expect.poll(() => page.locator('p').allTextContents()).toEqual([text, text])
  await page.evaluate(`${script};app.render('${edge.url}', 'first')`)
  await shows('first: edge')
  expect(await page.evaluate('app.documents.one === app.documents.two')).toBe(true)
  await page.evaluate(`app.render('${edge.url}', 'second')`)
  await shows('second: edge')
  await expect.poll(() => openSockets).toBe(1)
  await page.evaluate('app.root.unmount()')
  await expect.poll(() => openSockets).toBe(0)
})

it('waypost/react imports Yjs only in a file that loads on demand', async () => {
  const entries = { index: 'client/index.ts', react: 'client/react.ts' }
  const files = await bundleClient({ entries, chunkNames: '[name].js', use: 'package' })
  const loaded = new Set(['react.js'])
  for (const name of loaded)
    for (const imported of files.find(({ fileName }) => fileName === name)?.imports ?? [])
      loaded.add(imported)
  expect(loaded).toContain('react')
  expect(loaded).not.toContain('yjs')
  expect(files.flatMap(({ imports }) => imports)).toContain('yjs')
})
