// Tests what the packed `waypost init` writes, with stand-ins for the machine's package
// managers, and that plain npm can resolve the result. The tests in test/apps run such apps.

import { chmodSync, existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, inject, it, onTestFinished } from 'vitest'
import { EXAMPLES, importedPackages } from '../../../cli/examples.ts'
import { INSTALLING, UserProject } from '../../apps/user-project.ts'

const stack = new AsyncDisposableStack()
const project = new UserProject(stack)

beforeAll(async () => {
  project.write('package.json', '{}')
  await project.run(`npm install --omit=optional "${inject('packed').tarball}"`)

  const standIns = { npm: 'ran npm', pnpm: 'ran pnpm' }
  for (const [name, output] of Object.entries(standIns)) {
    project.write(`bin/${name}`, `#!/bin/sh\necho ${output}\n`)
    chmodSync(join(project.folder, 'bin', name), 0o755)
  }
}, INSTALLING.timeout)
afterAll(() => stack.disposeAsync())

function init(args: string): Promise<string> {
  return project.run(`PATH="$PWD/bin" "${process.execPath}" node_modules/.bin/waypost init ${args}`)
}

const readJson = (path: string) => JSON.parse(project.read(path))
const filesIn = (folder: string) => readdirSync(join(project.folder, folder))

it("keeps a project's README and every field of its package.json, and uses its pnpm", async () => {
  const manifest = { type: 'commonjs', scripts: { dev: 'mine' }, devDependencies: { hono: '4' } }
  project.write('mine/package.json', JSON.stringify(manifest))
  project.write('mine/pnpm-lock.yaml', '')
  project.write('mine/readme.txt', 'Mine')

  expect(await init('mine')).toMatch(/ran pnpm.*npx vite/s)
  expect(readJson('mine/package.json')).toMatchObject(manifest)
  expect(readJson('mine/package.json').dependencies).not.toHaveProperty('hono')
  expect(filesIn('mine')).toContain('vite.config.mts')
  expect(filesIn('mine')).not.toContain('README.md')
})

it('does not turn existing scripts into ES modules', async () => {
  project.write('scripts/build.js', "require('node:fs')")
  await init('scripts')

  expect(readJson('scripts/package.json')).not.toHaveProperty('type')
})

it.each(['main.ts', 'vite.config.js', 'wrangler.toml'])(
  'writes nothing beside %s',
  async (file) => {
    project.write(`with-${file}/${file}`, 'Mine')

    await expect(init(`with-${file}`)).rejects.toThrow(`already has ${file}`)
    expect(filesIn(`with-${file}`)).toEqual([file])
  },
)

it('does not override the tools of a project that has chosen its own wrangler', async () => {
  project.write('chosen/package.json', JSON.stringify({ devDependencies: { wrangler: '4' } }))
  await init('chosen')

  expect(readJson('chosen/package.json')).not.toHaveProperty('overrides')
})

it("names an edge's Worker after the app around it", async () => {
  await init('shop/edge --example edge')
  expect(readJson('shop/edge/wrangler.json').name).toBe('shop-edge')
})

/** Changes how the project around the installed package names it. */
function declareWaypost(waypost: string | undefined): void {
  const path = join(project.folder, 'package.json')
  const original = project.read('package.json')

  writeFileSync(path, JSON.stringify({ dependencies: { waypost } }))
  onTestFinished(() => writeFileSync(path, original))
}

it.each([
  ['npm', 'file:vendor/waypost.tgz', 'file:../vendor/waypost.tgz'],
  ['yarn', './vendor/waypost.tgz', 'file:../vendor/waypost.tgz'],
  ['bun', 'vendor/waypost.tgz', 'file:../vendor/waypost.tgz'],
  ['folder', '../waypost', 'file:../../waypost'],
  ['url', 'https://example.com/waypost.tgz', 'https://example.com/waypost.tgz'],
])('installs Waypost from where it came (%s: %s)', async (source, declared, expected) => {
  declareWaypost(declared)
  await init(`from-${source}`)

  expect(readJson(`from-${source}/package.json`).dependencies.waypost).toBe(expected)
})

it('does not turn to the registry if it cannot tell where Waypost came from', async () => {
  declareWaypost(undefined)

  await expect(init('unknown')).rejects.toThrow('Cannot tell where')
  expect(filesIn('.')).not.toContain('unknown')
})

it('writes a README whose links lead to pages of the package', async () => {
  await init('documented')
  const links = project.read('documented/README.md').match(/(?<=\()node_modules[^)]+/g) ?? []

  expect(links).toContain('node_modules/waypost/docs/README.md')
  expect(links.filter((link) => !existsSync(join(project.folder, link)))).toEqual([])
})

it(
  "resolves every example's dependencies, with one copy of Yjs and React",
  INSTALLING,
  async () => {
    // The Vite apps differ in only a few packages, so npm resolves them together.
    const combined = {}
    for (const example of EXAMPLES) {
      await init(`${example} --example ${example}`)
      const { dependencies, devDependencies } = readJson(`${example}/package.json`)
      const listed = { ...dependencies, ...devDependencies }

      expect(
        importedPackages(example).filter((name) => !(name in listed)),
        example,
      ).toEqual([])
      if (example !== 'nextjs') {
        Object.assign(combined, listed)
      }
    }
    project.write('combined/package.json', JSON.stringify({ dependencies: combined }))

    for (const folder of ['combined', 'nextjs']) {
      await project.run(`cd ${folder} && npm install --package-lock-only`)

      const paths = Object.keys(readJson(`${folder}/package-lock.json`).packages)
      for (const name of ['waypost', 'react', 'yjs', 'y-protocols']) {
        const copies = paths.filter((path) => path.endsWith(`node_modules/${name}`))
        expect(copies).toEqual([`node_modules/${name}`])
      }
    }
  },
)
