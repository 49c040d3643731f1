// Sets up examples/nextjs as a standalone app with a copy of the built package, and operates its
// pages. The tests, the screenshots and `npm start` use this.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import { writeExample } from '../../cli/examples.ts'
import { installFolder } from '../../scripts/install-folder.ts'
import { dist, root } from '../../scripts/paths.ts'
import { freePort } from '../support/servers/local-edge.ts'
import type { RunningApp } from './example-app.ts'

const MODULES = join(root, 'examples/nextjs/node_modules')
const BUILT_FOLDERS = ['assets', 'chunks', 'cli', 'client', 'edge', 'protocol']
const CHECK_EVERY_MS = 200

interface StartOptions {
  readonly isProduction?: boolean
  readonly edgePort?: number
  /** Where the pages and the app's server reach the edge, if that is through a proxy. */
  readonly edgeUrl?: string
}

export class NextjsApp {
  /** It is inside the repository, because Next.js follows no link that leads out of a project. */
  readonly folder = mkdtempSync(join(dist, 'nextjs-'))
  /** Everything that Next.js and the edge have printed. */
  output = ''

  constructor() {
    installFolder('examples/nextjs')
    writeExample(this.folder, 'nextjs')
    writeExample(join(this.folder, 'edge'), 'edge')

    // React, Yjs and the tools are found further up, in the repository's own packages.
    const waypost = join(this.folder, 'node_modules/waypost')
    mkdirSync(join(waypost, 'examples'), { recursive: true })
    for (const path of ['package.json', ...BUILT_FOLDERS.map((name) => `dist/${name}`)]) {
      if (existsSync(join(root, path))) {
        cpSync(join(root, path), join(waypost, path), { recursive: true })
      }
    }

    for (const name of readdirSync(MODULES).filter((name) => !name.startsWith('.'))) {
      symlinkSync(join(MODULES, name), join(this.folder, 'node_modules', name), 'junction')
    }

    const edgeModules = join(this.folder, 'edge/node_modules')
    mkdirSync(edgeModules)
    symlinkSync(waypost, join(edgeModules, 'waypost'), 'junction')
    symlinkSync(join(root, 'node_modules/wrangler'), join(edgeModules, 'wrangler'), 'junction')
  }

  /** Runs the example's own command, and resolves once the app answers. */
  async start({ isProduction, edgePort, edgeUrl }: StartOptions = {}): Promise<RunningApp> {
    const port = await freePort()
    const ports = ['--port', `${port}`, '--edge-port', `${edgePort ?? (await freePort())}`]
    const args = ['with-edge.ts', ...ports, ...(isProduction ? ['--production'] : [])]
    const env = {
      ...process.env,
      NODE_ENV: undefined,
      NEXT_PUBLIC_EDGE: edgeUrl,
      NEXT_TELEMETRY_DISABLED: '1',
      CLOUDFLARE_CF_FETCH_ENABLED: 'false',
    }

    const child = spawn(process.execPath, args, { cwd: this.folder, env, stdio: 'pipe' })
    const ended = once(child, 'exit')
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (chunk) => {
        this.output += chunk
      })
    }

    const url = `http://localhost:${port}`
    while (child.exitCode === null && child.signalCode === null) {
      // The request fails until Next.js listens.
      const response = await fetch(url).catch(() => undefined)
      if (response !== undefined) {
        const stop = () => {
          child.kill()
          return ended
        }

        return { url, stop }
      }

      await sleep(CHECK_EVERY_MS)
    }

    throw new Error(`The Next.js example has exited:\n${this.output}`)
  }

  remove(): void {
    rmSync(this.folder, { recursive: true, force: true })
  }
}

/** Excalidraw loads its fonts from a CDN, and tests do not use the internet. */
export function serveFonts(page: Page): Promise<unknown> {
  return page.route('https://esm.sh/**', (route) => {
    const [, file = ''] = route.request().url().split('/dist/')
    return route.fulfill({ path: join(MODULES, '@excalidraw/excalidraw/dist', file) })
  })
}

export const notesOf = (page: Page) => page.getByRole('textbox', { name: 'Notes' })

/** Fills in the form with the keyboard, and resolves once the user is signed in. */
export async function signIn(page: Page, name: string): Promise<void> {
  await page.getByLabel('Email').fill(`${name}@example.com`)
  await page.keyboard.press('Tab')
  await page.keyboard.type('a long password\n')
  await page.getByRole('banner').getByRole('img', { name }).waitFor()
}

export async function signUp(page: Page, name: string): Promise<void> {
  await page.getByRole('button', { name: 'I am new here' }).click()
  await page.getByLabel('Name').fill(name)
  await signIn(page, name)
}

export async function createPage(page: Page, name: string): Promise<void> {
  await page.getByLabel('New page').fill(name)
  await page.keyboard.press('Enter')
  await notesOf(page).waitFor()
}

type Point = readonly [x: number, y: number]

const TOOL_KEYS = { rectangle: 'r', ellipse: 'o', arrow: 'a' }

/** Drags a shape between two points of the canvas. */
export async function draw(
  page: Page,
  tool: keyof typeof TOOL_KEYS,
  from: Point,
  to: Point,
  label?: string,
): Promise<void> {
  const canvas = page.locator('canvas.interactive')
  await canvas.click({ position: { x: from[0], y: from[1] } })
  await page.keyboard.press(TOOL_KEYS[tool])

  const { x, y } = (await canvas.boundingBox())!
  await page.mouse.down()
  await page.mouse.move(x + to[0], y + to[1], { steps: 4 })
  await page.mouse.up()

  if (label !== undefined) {
    await page.keyboard.press('Enter')
    await page.locator('textarea.excalidraw-wysiwyg').fill(label)
    await page.keyboard.press('Escape')
  }

  // A click on an empty spot ends the selection.
  await canvas.click({ position: { x: to[0] + 40, y: to[1] + 60 } })
}
