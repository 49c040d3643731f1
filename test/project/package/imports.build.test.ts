// Tests that an application's imports decide which features its Vite build contains, including the
// chunks that its pages never load.

import { expect, it } from 'vitest'
import { featureOf } from '../../../scripts/layout.ts'
import { bundlePackageOnce, ChatPage } from '../../support/pages/chat-page.ts'

/**
 * Every build has these as chunks: the failover that a list of edges loads, the reports, and the
 * checks of users, which `auth`, `token` and `identity` load.
 */
const ALWAYS = ['failover', 'monitoring', 'users']

async function contentsOf(source?: string) {
  const page = await ChatPage.build(source)
  await page.close()

  const { sources } = page
  const features = new Set(
    sources.map((path) => (path.endsWith('/failover/machine.ts') ? 'failover' : featureOf(path))),
  )
  features.delete(undefined)

  return { sources, features: [...features].sort() }
}

it("a chat's build contains no feature that it does not import", async () => {
  const { features, sources } = await contentsOf()

  expect(features).toEqual(ALWAYS)
  expect(sources).not.toContain('client/features/users/api.ts')
})

it.each([
  { name: 'openMail', entry: 'waypost/mail', adds: ['mail'] },
  { name: 'openCall', entry: 'waypost/calls', argument: 'room', adds: ['connections', 'media'] },
  { name: 'enableConnections', entry: 'waypost/connections', adds: ['connections'] },
])('importing $name adds only $adds', async ({ name, entry, argument = 'waypost', adds }) => {
  const { features } = await contentsOf(`
    import { createClient } from 'waypost'
    import { ${name} } from '${entry}'
    const waypost = createClient({ edge: '/edge' })
    const room = waypost.room('lobby')
    ${name}(${argument})`)

  expect(features).toEqual([...ALWAYS, ...adds].sort())
})

/** Returns the files of the package that an entry point imports statically. */
async function loadedBy(entryPoint: string): Promise<string[]> {
  const files = await bundlePackageOnce()

  // A set's iterator also visits the entries that are added while it runs.
  const loaded = new Set([entryPoint])
  for (const name of loaded) {
    const imports = files.find(({ fileName }) => fileName === name)?.imports ?? []
    for (const imported of imports) {
      loaded.add(imported)
    }
  }

  expect(files.map(({ fileName }) => fileName)).toContain(entryPoint)
  return [...loaded]
}

it('`waypost/server` loads neither the core of the client nor its cryptography', async () => {
  const loaded = await loadedBy('client/features/server/index.js')

  expect(loaded).toContain('chunks/loader.js')
  expect(loaded.filter((name) => /core|noble|yjs/.test(name))).toEqual([])
})

it.each(['base', 'mail', 'dht', 'users', 'features/topics/index'])(
  'client/%s.js does not load the rooms',
  async (entry) => {
    expect(await loadedBy(`client/${entry}.js`)).not.toContain('chunks/rooms.js')
  },
)

it('`waypost/dht/reader` does not load the core of the client', async () => {
  const loaded = await loadedBy('client/dht/reader.js')

  expect(loaded.filter((name) => /core|noble/.test(name))).toEqual([])
})
