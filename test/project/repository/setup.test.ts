// Tests which Node a fresh clone runs on, with stand-ins for the machine's Node, npm and micromamba.

import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { needs } from '../../support/requirements.ts'

const writeNode = (folder: string, version: string) => `
  /bin/mkdir -p "${folder}/bin"
  printf '#!/bin/sh\\necho ${version}' > "${folder}/bin/node"
  /bin/chmod +x "${folder}/bin/node"`

const FROM_CONDA = 'v30.1.0'
const FROM_NPM = 'v30.2.0'

const MICROMAMBA = `[ "$1" = create ] || exit 0
  while [ "$1" != --prefix ]; do shift; done
  ${writeNode('$2', FROM_CONDA)}`

const NPM = `[ "$1" = ci ] || exit 0
  /bin/rm -rf node_modules
  ${writeNode('node_modules/node-any', FROM_NPM)}
  echo '{ "packages": {} }' > node_modules/.package-lock.json`

/** `programs` has the shell script of each program on the machine. */
function freshClone(programs: Record<string, string> = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'waypost setup '))
  onTestFinished(() => rmSync(folder, { recursive: true }))

  for (const name of ['setup.mjs', 'find-browser.mjs', 'node/package.json']) {
    cpSync(join(root, 'scripts', name), join(folder, 'scripts', name))
  }
  writeFileSync(join(folder, 'package.json'), '{ "allowScripts": {} }')
  writeFileSync(join(folder, 'package-lock.json'), '{ "packages": {} }')
  mkdirSync(join(folder, 'bin'))

  function install(scripts: Record<string, string>): void {
    for (const [name, script] of Object.entries(scripts)) {
      writeFileSync(join(folder, 'bin', name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
    }
  }
  install({ node: 'echo v20.0.0', npm: NPM, ...programs })

  const env = { PATH: `${folder}/node_modules/.bin:${folder}/bin` }
  const options = { cwd: folder, env, encoding: 'utf8' } as const
  return {
    install,
    setUp: (...args: string[]) =>
      spawnSync(process.execPath, ['scripts/setup.mjs', ...args], options),
    nodeOfScripts: () => spawnSync('node', options).stdout.trim(),
  }
}

describe('the setup of a fresh clone', needs('Linux'), () => {
  it.each([
    ["this machine's Node", { node: 'echo v26.100.0', micromamba: MICROMAMBA }, 'v26.100.0'],
    ['from conda-forge', { node: 'echo v26.9.0', micromamba: MICROMAMBA }, FROM_CONDA],
    ['from the npm package', {}, FROM_NPM],
    ['trying npm', { micromamba: `${MICROMAMBA}; exit 1` }, FROM_NPM],
  ])('says "%s", and is silent the next time', (message, programs, version) => {
    const clone = freshClone(programs)

    expect(clone.setUp()).toMatchObject({ status: 0, stderr: expect.stringContaining(message) })
    expect(clone.nodeOfScripts()).toBe(version)
    expect(clone.setUp()).toMatchObject({ status: 0, stderr: '' })
  })

  it("returns to the machine's Node once that has been updated", () => {
    const clone = freshClone()
    clone.setUp()
    clone.install({ node: 'echo v28.0.0' })
    clone.setUp()

    expect(clone.nodeOfScripts()).toBe('v28.0.0')
  })

  it('repeats a download during which it was killed', () => {
    const clone = freshClone({ micromamba: `${MICROMAMBA}; kill -9 $PPID` })
    expect(clone.setUp('--installed').signal).toBe('SIGKILL')

    clone.install({ micromamba: MICROMAMBA })
    expect(clone.setUp('--installed').stderr).toContain('from conda-forge')
    expect(clone.nodeOfScripts()).toBe(FROM_CONDA)
  })

  it('repeats an installation whose install scripts did not finish', () => {
    const clone = freshClone({ npm: `[ "$1" = rebuild ] && exit 1; ${NPM}` })
    expect(clone.setUp().status).toBe(1)

    clone.install({ npm: NPM })
    expect(clone.setUp().stderr).toContain('interrupted')
    expect(clone.nodeOfScripts()).toBe(FROM_NPM)
  })

  it('asks for a newer Node if npm has none for this platform', () => {
    const { status, stderr } = freshClone({ npm: 'exit 0' }).setUp()
    expect([status, stderr]).toEqual([1, expect.stringContaining('Install Node 26')])
  })
})
