// Tests which files of a Vite build are cached, stored for offline use, and kept after a deploy.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { readRelease } from '../../../cli/worker/site.ts'
import { findBuiltConfig } from '../../../cli/worker/wrangler-config.ts'
import { ExampleApp } from '../../examples/example-app.ts'

/** Builds a page with a lazy script, a stylesheet and a Web Worker, beside a logo. */
async function build(outputOptions = '{}') {
  const app = new ExampleApp('chat')
  onTestFinished(() => app.remove())

  app.write('public/assets/logo.svg', '<svg/>')
  app.write('index.html', '<script type="module" src="/main.ts"></script>')
  app.write('page.css', 'body { color: red }')
  app.write('lazy.ts', 'console.log(1)')
  app.write('thread.ts', 'console.log(2)')
  app.write(
    'main.ts',
    `import './page.css'
    import('./lazy.ts')
    new Worker(new URL('./thread.ts', import.meta.url))`,
  )
  app.write(
    'vite.config.ts',
    `import { waypost } from 'waypost/vite'
    const client = { build: { rolldownOptions: { output: ${outputOptions} } } }
    export default { plugins: [waypost()], environments: { client } }`,
  )
  await app.run('vite', 'build')

  const site = join(app.folder, 'dist/client')
  const read = (file: string) => readFileSync(join(site, file), 'utf8')

  return {
    assets: readdirSync(join(site, 'assets')).map((name) => `/assets/${name}`),
    keptAfterDeploy: readRelease(findBuiltConfig(app.folder) ?? ''),
    storedOffline: JSON.parse(/HASHED = (.*)/.exec(read('sw.js'))?.[1] ?? ''),
    cacheRules: read('_headers').match(/^.+(?=\n.*immutable)/gm),
  }
}

it('is not misled by a logo in public/assets', async () => {
  const { assets, keptAfterDeploy, storedOffline, cacheRules } = await build()
  const built = assets.filter((file) => file !== '/assets/logo.svg').sort()

  expect(built).toHaveLength(4)
  expect(keptAfterDeploy).toEqual(built)
  expect(storedOffline).toEqual(built)
  expect(cacheRules?.sort()).toEqual(['/assets/*.css', '/assets/*.js'])
})

it("follows the application's own patterns for names", async () => {
  const { keptAfterDeploy, cacheRules } = await build(`{
    entryFileNames: 'assets/main-B4x_9Qz1.js',
    chunkFileNames: () => 'code/[hash:12].js',
    assetFileNames: ({ names }) => names[0].split('.').pop() + '/[hash][extname]',
  }`)
  const thread = expect.stringContaining('/assets/thread-')

  expect(keptAfterDeploy).toHaveLength(3)
  expect(cacheRules).toEqual([thread, '/code/*', '/css/*'])
})
