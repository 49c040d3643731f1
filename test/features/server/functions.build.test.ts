// Tests the packaged `waypost/server` in an application's Worker, under each command that runs it.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { SERVER_USER_ID } from '../../../client/index.ts'
import { root } from '../../../scripts/paths.ts'
import { ExampleApp } from '../../examples/example-app.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { IDENTITY_SECRET, newUser, openUser } from '../../support/clients/users.ts'
import { ServedEdge } from '../../support/servers/served-edge.ts'

const WORKER = `import { fields } from 'waypost/documents'
import { edge } from 'waypost/edge'
import { createBackend } from 'waypost/server'
export * from 'waypost/edge/objects'
const waypost = edge()
export default {
  async fetch(request, env, context) {
    const userId = new URL(request.url).searchParams.get('user')
    if (userId === null) return waypost.fetch(request, env, context)

    const backend = createBackend(env)
    await backend.send('alerts', 'The build failed', { to: { userId } })
    await backend.editDocument(userId, (doc) => doc.getArray('cards').push(['Fix it']))
    const cards = (await backend.readDocument(userId)).getArray('cards')

    await backend.editDocument(userId, (doc) => fields(doc, 'results').set('final', 'ada'))
    const winner = fields(await backend.readDocument(userId), 'results').get('final')

    return Response.json({ cards, winner, online: await backend.online(userId) })
  },
}`

const app = new ExampleApp('chat')
app.write('index.html', '<h1>Hello</h1>')
app.write('worker.ts', WORKER)
app.write('.dev.vars', `TOKEN_SECRET="${TOKEN_SECRET}"\nIDENTITY_SECRET="${IDENTITY_SECRET}"\n`)
beforeAll(() => app.run('vite', 'build'))
afterAll(() => app.remove())

async function expectWorkingBot(origin: string): Promise<void> {
  const bob = newUser('bob')
  expect(await (await fetch(origin)).text()).toContain('Hello')
  const response = await fetch(`${origin}/api/bot?user=${bob}`)
  expect(await response.text()).toBe(
    JSON.stringify({ cards: ['Fix it'], winner: 'ada', online: [] }),
  )

  const senders: unknown[] = []
  const waypost = await openUser(`${origin}/edge`, bob)
  waypost.channel('alerts').on('message', (_, { from }) => senders.push(from.userId))
  await expect.poll(() => senders).toEqual([SERVER_USER_ID])
  await waypost.close()
}

it.for(['dev', 'preview'] as const)('works under `vite %s`', async (command) => {
  const { url, stop } = await app[command]()
  onTestFinished(async () => {
    await stop()
  })
  await expectWorkingBot(url)
})

it('works under `waypost serve`', async () => {
  await using edge = await ServedEdge.start({
    folder: app.folder,
    cli: join(root, 'dist/cli/index.js'),
    env: { TOKEN_SECRET, IDENTITY_SECRET },
  })

  await expectWorkingBot(edge.origin)
  expect(edge.output).not.toContain('Yjs was already imported')
})

it("a deploy keeps the backend's client out of the script that every isolate compiles", async () => {
  // The deploy would refuse logins that are configured only locally.
  app.write('.dev.vars', '')

  const output = join(app.folder, 'upload')
  await app.run('wrangler', 'deploy', '--dry-run', '--outdir', output)

  const read = (name: string) => readFileSync(join(output, name), 'utf8')
  const main = read('index.js')
  const staticImports = main.match(/(?<=(?:from|import) ?")\.\/[^"]+/g) ?? []
  const [backend = ''] = main.match(/(?<=import\(.)[\w./]*backend-client[\w.-]+/) ?? []

  const hasClient = (name: string) => read(name).includes('RTCPeerConnection')
  expect(['index.js', ...staticImports, backend].filter(hasClient)).toEqual([backend])
})
