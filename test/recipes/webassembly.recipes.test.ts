// Compiles the module of the WebAssembly recipe, and runs its task in two pages of Chromium.

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { GENERATED } from './setup.ts'
import { serveRecipe } from './vite-app.ts'

const WAT2WASM = join(import.meta.dirname, 'node_modules', 'wabt', 'bin', 'wat2wasm')

it('finds the longest sequence in a room of two pages, and refuses a hostile input', async () => {
  execFileSync(process.execPath, [WAT2WASM, 'collatz.wat'], { cwd: join(GENERATED, 'webassembly') })
  const script = `import * as recipe from './main.js'; globalThis.recipe = recipe`
  const app = await serveRecipe('webassembly', script)
  onTestFinished(app.close)

  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  onTestFinished(async () => {
    await browser.close()
    await edge.stop()
  })

  const [ada, bob] = [await browser.emptyPage(), await browser.emptyPage()]
  for (const page of [ada, bob]) {
    await page.addInitScript(`globalThis.edgeUrl = '${edge.url}'`)
    await page.goto(app.url)
  }

  await ada.waitForFunction('globalThis.recipe?.compute.peers.length === 1')

  expect(await ada.evaluate('recipe.findLongest()')).toEqual({ start: 837_799, steps: 524 })
  await expect(ada.evaluate(`recipe.compute.map([[1, 1e15]], 'longest')`)).rejects.toThrow(
    'too large',
  )
})
