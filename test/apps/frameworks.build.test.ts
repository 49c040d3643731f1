// Installs the packed package into apps that have a server framework, and so get a folder with only
// the edge, as docs/guides/existing-app.md describes.

import { cpSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, inject, it } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { createPage, notesOf, signUp } from '../examples/nextjs-app.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { freePort } from '../support/servers/local-edge.ts'
import {
  expectGreetings,
  expectOwnRoute,
  greetingCode,
  INSTALLING,
  SECRET,
  SERVER_CODE,
  UserProject,
} from './user-project.ts'

let browser: TestBrowser
beforeAll(async () => {
  browser = await TestBrowser.launch()
})
afterAll(() => browser?.close())

it('adds an edge to a SvelteKit app with pnpm, and publishes none of it', INSTALLING, async () => {
  await using stack = new AsyncDisposableStack()
  const app = new UserProject(stack)
  for (const name of ['package.json', 'vite.config.js', 'src/app.html']) {
    cpSync(join(root, 'test/conformance/bundlers/sveltekit', name), join(app.folder, name))
  }

  await app.usePnpm()
  await app.run(`pnpm add "${inject('packed').tarball}"`)
  const manifest = app.read('package.json')
  await app.run('npx waypost init edge --example edge')
  expect(app.read('package.json')).toBe(manifest)
  expect(readdirSync(join(app.folder, 'edge'))).toContain('pnpm-lock.yaml')

  const edge = await app.start('cd edge && pnpm run dev')
  app.write(
    'src/routes/+page.svelte',
    `<script>
      import { onMount } from 'svelte'
      import { createClient } from 'waypost'
      onMount(() => { ${greetingCode(`${edge.url}/edge`)} })
    </script>`,
  )

  // SvelteKit writes this secret into the server's bundle.
  app.write('src/env.js', 'export const variables = { PLANTED: { static: true } }')
  app.write('.env', `PLANTED=${SECRET}\n`)
  app.write(
    'src/routes/api/planted/+server.js',
    `import { PLANTED } from '$app/env/private'
    export const GET = () => new Response('${SERVER_CODE} ' + PLANTED)`,
  )

  await app.run('pnpm run build')
  const { url } = await app.start('pnpm exec vite preview')
  await expectGreetings(browser, url)
  await expectOwnRoute(url)
  await app.expectSafeDeploy('pnpm run deploy', 'edge')
})

it('creates the Next.js example, and publishes only its edge', INSTALLING, async () => {
  await using stack = new AsyncDisposableStack()
  const app = new UserProject(stack)
  app.write('package.json', '{}')
  await app.run(`npm install "${inject('packed').tarball}" && npx waypost init --example nextjs`)
  app.write('.env.local', `PLANTED=${SECRET}\n`)
  app.write(
    'app/api/planted/route.ts',
    `export const GET = () => new Response('${SERVER_CODE} ' + process.env.PLANTED)`,
  )

  const { url } = await app.start(`npm run dev -- --edge-port ${await freePort()}`)
  const [ada, bob] = [await browser.emptyPage(), await browser.emptyPage()]
  for (const [name, page] of Object.entries({ ada, bob })) {
    // Next.js compiles each page at its first visit.
    page.setDefaultTimeout(120_000)
    await page.route('https://esm.sh/**', (font) => font.abort())
    await page.goto(url, { waitUntil: 'networkidle' })
    await signUp(page, name)
    await createPage(page, 'plans')
  }

  await notesOf(ada).pressSequentially('Hello from Ada')
  await notesOf(bob).getByText('Hello from Ada').waitFor()
  await expectOwnRoute(url)

  // The local edge requires logins, so the deploy is refused until its secrets are listed.
  const refusal = await app.run('cd edge && npm run deploy -- --dry-run').catch(String)
  const [secrets] = /"secrets": .*TOKEN_SECRET.*\}/.exec(refusal) ?? expect.fail(refusal)
  app.replace('edge/wrangler.json', '{', `{ ${secrets},`)
  await app.expectSafeDeploy('npm run deploy --', 'edge')
})
