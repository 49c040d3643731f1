// Checks the promises of docs/stability.md: the current code reads what each earlier release stored
// and sent.
//
// `RECORD_RELEASE=1 npx vitest run test/project/releases` records the archive of the current
// version. Never record a published version again. If this test fails for one, the change needs a
// migration, or a new wire version.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { VERSION } from '../../../protocol/core/base/version.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { archivedVersions, packFiles, readArchive, unpackFiles, writeArchive } from './archive.ts'
import { decodeMessage, recordMessages, SOCKET_ROUTES } from './frames.ts'
import { expectWorkSurvived, work } from './scenario.ts'

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-release-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  return folder
}

if (process.env.RECORD_RELEASE) {
  it(`records the archive of ${VERSION}`, async () => {
    const folder = temporaryFolder()
    const recorded = recordMessages()
    const facts = await work(folder)
    writeArchive(VERSION, {
      facts,
      files: packFiles(folder),
      wireVersion: WIRE_VERSION,
      messages: recorded(),
    })
  })
}

it('has an archive of the current version', () => {
  expect(archivedVersions()).toContain(VERSION)
})

describe.each(archivedVersions())('after an upgrade from %s', (version) => {
  it('still has the identities, mail, documents, files, records and decisions', async () => {
    const { facts, files } = readArchive(version)
    const folder = temporaryFolder()
    unpackFiles(files, folder)
    await expectWorkSurvived(folder, facts)
  })

  it('decodes and encodes the same frames, unless the wire version has changed', () => {
    const { wireVersion, messages } = readArchive(version)
    expect(new Set(messages.map(({ socket }) => socket))).toEqual(new Set(SOCKET_ROUTES))

    for (const message of wireVersion === WIRE_VERSION ? messages : []) {
      const frames = decodeMessage(message)
      expect(frames.map(({ kind }) => kind)).toEqual(message.kinds)

      for (const { kind, bytes, original } of frames) {
        expect(bytes, kind).toEqual(original)
      }
    }
  })
})
