// Checks a promise of docs/stability.md: the current code reads what each earlier release stored.
//
// `RECORD_RELEASE=1 npx vitest run releases.client` records the archive of the current
// version. Never record a published version again. If this test fails for one, the change needs a
// migration.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { VERSION } from '../../../protocol/core/base/version.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { archivedVersions, packFiles, readArchive, unpackFiles, writeArchive } from './archive.ts'
import { expectWorkSurvived, work } from './scenario.ts'

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-release-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  return folder
}

if (process.env.RECORD_RELEASE) {
  it(`records the archive of ${VERSION}`, async () => {
    const folder = temporaryFolder()
    const facts = await work(folder)
    writeArchive(VERSION, { facts, files: packFiles(folder), wireVersion: WIRE_VERSION })
  })
}

it('has an archive of the current version', () => {
  expect(archivedVersions()).toContain(VERSION)
})

describe.each(archivedVersions())('after an upgrade from %s', (version) => {
  it('still has the identities, mail, documents, posts, files, records and decisions', async () => {
    const { facts, files } = readArchive(version)
    const folder = temporaryFolder()
    unpackFiles(files, folder)
    await expectWorkSurvived(folder, facts)
  })
})
