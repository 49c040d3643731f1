// Runs the script of `npm start` in a copy of the sources, which the test edits.

import { readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { EXAMPLES } from '../../../../cli/examples.ts'
import { parseRoute } from '../../../../dashboard/router.ts'
import { read } from '../../../../scripts/repository/repository-files.ts'
import { startCopy } from './start-copy.ts'

const WHILE_BUILDING = { timeout: 120_000 }

// A test waits for the start, and then for several builds.
vi.setConfig({ testTimeout: 240_000 })

/** Replaces the file by renaming another one, as many editors do. */
function save(path: string, text: string): void {
  writeFileSync(`${path}~`, text)
  renameSync(`${path}~`, path)
}

it('serves the dashboard, survives a broken edit, applies the next one, keeps its data, and stops on a signal', async () => {
  const { folder, url, child, exitCode, running, output } = await startCopy()
  await running()
  expect(output()).toContain(`Waypost is running at ${url}`)
  expect(await (await fetch(url)).text()).toContain('<title>')

  // The state is where `wrangler dev` looks for it.
  const objects = join(folder, '.wrangler/state/v3/do/waypost-ServiceObject')
  const stored = readdirSync(objects).filter((name) => name.endsWith('.sqlite'))
  expect(stored).not.toEqual([])

  const path = join(folder, 'workers', 'features.ts')
  const source = readFileSync(path, 'utf8')
  save(path, `${source}\n(`)
  await expect.poll(output, WHILE_BUILDING).toContain('Waypost cannot restart')
  expect((await fetch(`${url}/health`)).status).toBe(200)

  save(path, `${source}\nconsole.log('the edited Worker runs')`)
  await expect.poll(output, WHILE_BUILDING).toContain('Restarted with your changes')
  expect(output()).toContain('the edited Worker runs')
  expect(readdirSync(objects)).toEqual(expect.arrayContaining(stored))

  child.kill('SIGTERM')
  expect(await exitCode).toBe(0)
  await expect(fetch(url)).rejects.toThrow()
})

it('builds an example on its first visit and after an edit, and can retry a failed build', async () => {
  const { folder, url, running, output } = await startCopy()
  await running()
  expect(output()).toContain(`${url}/examples/`)

  const readPage = async (path: string) => (await fetch(url + path)).text()
  const readChat = () => readPage('/examples/chat/')

  const gallery = await readPage('/examples/')
  for (const name of EXAMPLES.filter((name) => name !== 'edge')) {
    expect(gallery).toContain(`href="/examples/${name}/"`)
  }

  expect((await fetch(`${url}/examples/unknown/`)).status).toBe(404)

  expect(await readChat()).toMatch(/Preparing the chat example.*You have waited \d+ s/s)
  await expect.poll(readChat, WHILE_BUILDING).toContain('<title>Chat</title>')

  const [, src = ''] = /src="([^"]+\.js)"/.exec(await readChat()) ?? []
  const script = await fetch(new URL(src, `${url}/examples/chat/`))
  expect(script.headers.get('Content-Type')).toContain('text/javascript')
  expect((await fetch(`${url}/examples/..%2f..%2f..%2f..%2fpackage.json`)).status).toBe(404)

  const path = join(folder, 'examples', 'chat', 'main.ts')
  const source = readFileSync(path, 'utf8')
  save(path, `import './missing.ts'\n${source}`)
  await expect
    .poll(readChat, WHILE_BUILDING)
    .toMatch(/Could not open the chat example.*missing\.ts/s)

  save(path, source)
  await fetch(`${url}/examples/chat/`, { method: 'POST' })
  await expect.poll(readChat, WHILE_BUILDING).toContain('<title>Chat</title>')
})

it("serves each page that the README's table of the designs' systems links to", async () => {
  const [section = ''] = /^## The designs' systems$.*?^## /ms.exec(read('README.md')) ?? []
  const links = section.match(/http:\/\/localhost:8787[^)>\s]*/g) ?? []
  expect(links.length).toBeGreaterThanOrEqual(5)

  const { url, running } = await startCopy({ packageFolders: ['examples'] })
  await running()

  for (const link of links) {
    const { pathname, hash } = new URL(link)

    // A progress page has the status 202.
    const status = async () => (await fetch(url + pathname)).status
    await expect.poll(status, { ...WHILE_BUILDING, message: link }).not.toBe(202)
    expect(await status(), link).toBe(200)
    expect(await (await fetch(url + pathname)).text(), 'a way back').toContain('href="/examples/"')

    // The dashboard shows the playground for any fragment that it does not know.
    if (pathname === '/' && hash !== '') {
      expect(hash.split('/')[0], link).toBe(`#${parseRoute(hash).page}`)
    }
  }
})

it('names an invalid setting and exits', async () => {
  const { exitCode, output } = await startCopy({ devVars: 'ROOM_PEERS_MAX=many\n' })

  expect(await exitCode).toBe(1)
  expect(output()).toMatch(/Waypost cannot start: .*ROOM_PEERS_MAX/)
})
