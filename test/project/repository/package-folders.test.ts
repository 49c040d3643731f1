// Tests the folders whose packages are installed on first use. Nothing here needs a registry.

import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { describe, expect, it, onTestFinished } from 'vitest'
import { testedVersion } from '../../../cli/tools.ts'
import { PACKAGE_FOLDERS } from '../../../scripts/package-folders.ts'
import { root } from '../../../scripts/paths.ts'
import { exists, read, readJson } from '../../../scripts/repository/repository-files.ts'

describe.each(PACKAGE_FOLDERS)('$folder', ({ folder, tests }) => {
  it('is listed with files that exist', () => {
    expect(tests.filter((path) => !exists(path))).toEqual([])
  })

  it('pins the same versions as its lockfile, the root and the examples', () => {
    const { dependencies, devDependencies } = readJson(`${folder}/package.json`)
    const { packages } = readJson(`${folder}/package-lock.json`)

    for (const [name, version] of Object.entries({ ...dependencies, ...devDependencies })) {
      expect(packages[`node_modules/${name}`].version, name).toBe(version)
      expect([version, undefined], name).toContain(testedVersion(name))
    }
  })

  it('installs no second copy of Yjs or React, and names no registry', () => {
    const lockfile = read(`${folder}/package-lock.json`)
    expect(lockfile.match(/node_modules\/(yjs|react)"|"resolved"/g)).toBeNull()
  })
})

it('tells `waypost init` the version of the editor in the examples', () => {
  expect(testedVersion('@tiptap/core')).toMatch(/^\d/)
})

describe('installFolder()', () => {
  function emptyProject(): string {
    const folder = mkdtempSync(join(tmpdir(), 'waypost install '))
    onTestFinished(() => rmSync(folder, { recursive: true }))
    writeFileSync(join(folder, 'package.json'), '{}')
    writeFileSync(join(folder, 'package-lock.json'), '{ "lockfileVersion": 3, "packages": {} }')

    return folder
  }

  async function installInNewProcess(folder: string): Promise<string> {
    const code = "require('./scripts/install-folder.ts').installFolder(process.argv[1])"
    const output = await promisify(execFile)(process.execPath, ['-e', code, folder], { cwd: root })
    return output.stdout + output.stderr
  }

  it('installs once and prints one line when two processes call it together', async () => {
    const folder = emptyProject()
    const outputs = await Promise.all([installInNewProcess(folder), installInNewProcess(folder)])

    expect(outputs.join('')).toMatch(/^Installing the packages of .*\n$/)
  })

  it("runs again when the lockfile changes, and reports npm's error", async () => {
    const folder = emptyProject()
    await installInNewProcess(folder)
    writeFileSync(join(folder, 'package-lock.json'), 'broken')

    await expect(installInNewProcess(folder)).rejects.toThrow(/`npm ci` failed in .*\nnpm /)
  })
})
