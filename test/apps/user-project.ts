// A project as a user has it: outside the repository, with packages from the registry, and without
// any lockfile, .npmrc or tool of ours.

import { exec } from 'node:child_process'
import {
  appendFileSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { expect } from 'vitest'
import { readDevVars } from '../../cli/dev-vars.ts'
import type { TestBrowser } from '../support/pages/browser.ts'
import { Program, temporaryFolder } from '../support/platforms/programs.ts'
import { freePort } from '../support/servers/local-edge.ts'

/** With an empty cache and on a busy machine, an installation can take several minutes. */
export const INSTALLING = { timeout: 480_000 }

const PNPM_VERSION = '12.31.0'

/** Each app has a route /api/planted, which proves that its server really holds these two. */
export const SERVER_CODE = 'planted-server-code'
export const SECRET = 'planted-secret-value'

/** npm passes the settings of our .npmrc to the scripts that it runs. */
const OUR_NPM_SETTINGS = /^npm_(?!config_(registry|cache|userconfig)$)/

export class UserProject {
  readonly folder: string
  readonly #stack: AsyncDisposableStack
  /** Programs in this folder count as installed on the machine. */
  readonly #programs: string
  readonly #env: NodeJS.ProcessEnv

  constructor(stack: AsyncDisposableStack) {
    this.#stack = stack
    this.folder = temporaryFolder(stack)
    this.#programs = temporaryFolder(stack)

    const path = (process.env.PATH ?? '')
      .split(delimiter)
      .filter((entry) => !entry.includes('node_modules'))
    const removed = Object.keys(process.env).filter((name) => OUR_NPM_SETTINGS.test(name))
    this.#env = {
      ...process.env,
      ...Object.fromEntries(removed.map((name) => [name, undefined])),
      PATH: [this.#programs, ...path].join(delimiter),
      NODE_ENV: undefined,
      NO_COLOR: '1',
      CLOUDFLARE_CF_FETCH_ENABLED: 'false',
      NEXT_TELEMETRY_DISABLED: '1',
      WRANGLER_LOG: 'log',
      npm_config_audit: 'false',
      npm_config_prefer_offline: 'true',
    }
  }

  /** Gives the machine pnpm and a recent Node, as the developer of an existing app has them. */
  async usePnpm(): Promise<void> {
    const manifest = { dependencies: { pnpm: PNPM_VERSION }, allowScripts: { pnpm: true } }
    writeFileSync(join(this.#programs, 'package.json'), JSON.stringify(manifest))
    symlinkSync(process.execPath, join(this.#programs, 'node'))
    await this.run(`cd "${this.#programs}" && npm install && ln -s node_modules/.bin/pnpm`)

    // pnpm does not read every place in which a machine can name its registry for npm.
    this.#env.pnpm_config_registry = (await this.run('npm config get registry')).trim()
    this.write('pnpm-workspace.yaml', 'allowBuilds:\n  esbuild: true\n  workerd: true\n')
  }

  read(name: string): string {
    return readFileSync(join(this.folder, name), 'utf8')
  }

  /** Creates the file, or adds to its end. */
  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.folder, name)), { recursive: true })
    appendFileSync(join(this.folder, name), text)
  }

  replace(name: string, before: string, after: string): void {
    expect(this.read(name)).toContain(before)
    writeFileSync(join(this.folder, name), this.read(name).replace(before, after))
  }

  /** Resolves to the output of a shell command, or rejects with it. */
  run(command: string): Promise<string> {
    return new Promise((resolve, reject) =>
      exec(command, { cwd: this.folder, env: this.#env }, (error, stdout, stderr) =>
        error ? reject(new Error(`${command} failed:\n${stdout}${stderr}`)) : resolve(stdout),
      ),
    )
  }

  /** Starts a server on a free port, and resolves once it answers. */
  async start(command: string): Promise<{ url: string; stop(): Promise<void> }> {
    const port = await freePort()
    const url = `http://localhost:${port}`
    const server = new Program('sh', ['-c', `${command} --port ${port}`], this.#env, this.folder)
    await this.#stack.use(server).waitFor(async () => (await fetch(url)).text())

    return { url, stop: () => server[Symbol.asyncDispose]() }
  }

  /** Makes a dry run of a deploy, and searches the files that wrangler would make public. */
  async expectSafeDeploy(command: string, subfolder = '.'): Promise<string> {
    const upload = temporaryFolder(this.#stack)
    const output = await this.run(`cd ${subfolder} && ${command} --dry-run --outdir "${upload}"`)
    expect(output).toContain('env.ROOMS')

    // However the package was installed, the backend's client must stay out of the main script.
    const scripts = globSync(join(upload, '**/*.js'))
    const clients = scripts.filter((file) => readFileSync(file).includes('RTCPeerConnection'))
    expect(clients).toEqual([expect.stringContaining('backend-client')])

    const [, assets = ''] = /from the assets directory (.+)/.exec(output) ?? []
    const files = readdirSync(assets, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map(({ parentPath, name }) => join(parentPath, name))
    expect(files).not.toEqual([])

    const { PASS_SECRET = '', ADMIN_TOKEN = '' } = readDevVars(join(this.folder, subfolder))
    for (const text of [SECRET, SERVER_CODE, PASS_SECRET, ADMIN_TOKEN, 'cloudflare:workers']) {
      expect(
        files.filter((file) => readFileSync(file).includes(text)),
        text,
      ).toEqual([])
    }

    return output
  }
}

export async function expectOwnRoute(url: string): Promise<void> {
  const response = await fetch(`${url}/api/planted`)
  expect(await response.text()).toBe(`${SERVER_CODE} ${SECRET}`)
}

/** Returns a page's code that greets each peer, and shows the greetings that it receives. */
export const greetingCode = (edge: string) => `
  const room = createClient({ edge: '${edge}' }).room('lobby')
  const greetings = room.channel('greetings')
  greetings.on('message', (text) => document.body.append(text))
  room.on('join', () => greetings.send('Hello from ' + location.hash))
`

export async function expectGreetings(browser: TestBrowser, url: string): Promise<void> {
  const [ada, bob] = [await browser.emptyPage(), await browser.emptyPage()]
  await Promise.all([ada.goto(`${url}#ada`), bob.goto(`${url}#bob`)])

  await ada.getByText('Hello from #bob').waitFor()
  await bob.getByText('Hello from #ada').waitFor()
  await browser.closePages()
}
