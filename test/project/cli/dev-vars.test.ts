// Tests the settings file of a local edge. Its secrets are generated once, reused afterwards, and
// readable only by the file's owner.

import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { DEV_VARS, ensureDevVars, prepareDevVars } from '../../../cli/dev-vars.ts'
import { refuseIfAuthIsOnlyLocal } from '../../../cli/open-edge.ts'
import { CommandError } from '../../../cli/terminal.ts'
import { secretBytes } from '../../../protocol/core/admission/keys.ts'
import { findSettingProblems } from '../../../protocol/core/edge/settings/setting-types.ts'
import { read } from '../../../scripts/repository/repository-files.ts'
import { SETTINGS } from '../../../scripts/wrangler-vars.ts'

let folder = ''
const path = () => join(folder, DEV_VARS)
const text = () => readFileSync(path(), 'utf8')
const secretIn = (lines: string) =>
  secretBytes('PASS_SECRET', /^PASS_SECRET=(.*)$/m.exec(lines)?.[1] ?? '')
const expectPrivate = () => {
  if (process.platform !== 'win32') {
    expect(statSync(path()).mode & 0o777).toBe(0o600)
  }
}

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'waypost-vars-'))
})
afterEach(() => rmSync(folder, { recursive: true, force: true }))

it("does not hide an application's .env behind a new settings file", () => {
  writeFileSync(join(folder, '.env'), 'OWN=1')
  expect(prepareDevVars(folder)).toEqual({})
  expect(text).toThrow('ENOENT')
})

it('creates the settings file with a valid secret', () => {
  expect(ensureDevVars(folder)).toBe(true)
  expect(secretIn(text())).toHaveLength(43)
  expectPrivate()
})

it('keeps the same settings on the next start', () => {
  ensureDevVars(folder)
  const before = text()
  expect(ensureDevVars(folder)).toBe(false)
  expect(text()).toBe(before)
})

it('adds settings to an existing file without changing its lines', () => {
  writeFileSync(path(), '# PASS_SECRET=no\nOTHER=1')
  chmodSync(path(), 0o644)
  expect(ensureDevVars(folder)).toBe(true)
  expect(text().startsWith('# PASS_SECRET=no\nOTHER=1\n')).toBe(true)
  expect(secretIn(text())).toHaveLength(43)
  expectPrivate()
})

it('never overwrites settings that the user has chosen', () => {
  const own = 'PASS_SECRET="own"\nADMIN_TOKEN=own\nNETWORK_VIEW=admin\nREPORT_EVERY_MS=0\n'
  writeFileSync(path(), own)
  expect(ensureDevVars(folder)).toBe(false)
  expect(text()).toBe(own)
})

it('generates settings that the edge accepts', () => {
  ensureDevVars(folder)
  const vars = Object.fromEntries(
    [...text().matchAll(/^(\w+)=(.*)$/gm)].map(([, name, value]) => [name, value]),
  )
  expect(Object.keys(vars).sort()).toEqual([
    'ADMIN_TOKEN',
    'NETWORK_VIEW',
    'PASS_SECRET',
    'REPORT_EVERY_MS',
  ])

  expect(findSettingProblems(SETTINGS, vars)).toEqual([])
})

it('writes the settings to a file that git ignores', () =>
  expect(read('.gitignore')).toMatch(/^\.dev\.vars/m))

it.each(['TOKEN_SECRET', 'TOKEN_JWKS_URL'])(
  'refuses an open edge in production if %s closes it in development',
  (name) => {
    const checking = (production: Record<string, string>) => () =>
      refuseIfAuthIsOnlyLocal(folder, production, () => '')
    expect(checking({})).not.toThrow()

    writeFileSync(path(), `${name}=local\n`)
    expect(checking({})).toThrow(`although ${name} in .dev.vars`)
    expect(checking({ [name]: '' })).toThrow('open to everyone')
    expect(checking({ TOKEN_SECRET: 'deployed' })).not.toThrow()
    expect(checking({ TOKEN_JWKS_URL: 'deployed' })).not.toThrow()
  },
)

it('reports an unreadable file only if the edge would be open in production', () => {
  // File modes do not stop root, but nobody can read a folder as a file.
  mkdirSync(path())

  const closed = () => refuseIfAuthIsOnlyLocal(folder, { TOKEN_SECRET: 'deployed' }, () => '')
  expect(closed).not.toThrow()

  const open = () => refuseIfAuthIsOnlyLocal(folder, {}, () => '')
  expect(open).toThrow(CommandError)
  expect(open).toThrow(`Could not read ${path()}`)
})

it.each([
  [undefined, '.dev.vars\n'],
  ['.dev.vars.old', '.dev.vars.old\n.dev.vars\n'],
  ['.dev.vars*\r\n', '.dev.vars*\r\n'],
])('makes sure that an application’s .gitignore of %j lists the file', (before, after) => {
  if (before !== undefined) {
    writeFileSync(join(folder, '.gitignore'), before)
  }

  ensureDevVars(folder)
  expect(readFileSync(join(folder, '.gitignore'), 'utf8')).toBe(after)
})
