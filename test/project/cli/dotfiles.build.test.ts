// Tests that neither `wrangler deploy` nor `waypost serve` publishes the dotfiles in public/.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { ExampleApp } from '../../examples/example-app.ts'
import { ServedEdge } from '../../support/servers/served-edge.ts'
import { CloudflareApi } from './cloudflare-api.ts'

const PUBLISHED = ['/robots.txt', '/.well-known/security.txt', '/.wanted']
const WITHHELD = ['/.npmrc', '/admin/.htpasswd', '/.ssh/key', '/.well-known/.env', '/draft.txt']
const FILES = [...PUBLISHED, ...WITHHELD]

const app = new ExampleApp('chat')

beforeAll(async () => {
  for (const file of FILES) {
    app.write(`public${file}`, 'planted')
  }

  app.write('public/.assetsignore', '!.wanted\ndraft.txt')
  await app.run('vite', 'build')
})
afterAll(() => app.remove())

it('withholds them from a deploy', async () => {
  using api = new CloudflareApi()
  const deploy = await app.runToolWith(await api.listen(), 'wrangler', 'deploy')

  expect(deploy).toMatchObject({ ok: true })
  expect(FILES.filter((file) => api.assets.includes(file))).toEqual(PUBLISHED)
})

it('does not serve them', async () => {
  await using edge = await ServedEdge.start({ folder: app.folder })

  for (const file of FILES) {
    const text = await (await fetch(edge.origin + file)).text()
    expect(text === 'planted', file).toBe(PUBLISHED.includes(file))
  }
})
