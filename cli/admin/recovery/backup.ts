// `npx waypost backup`: copies the storage of all objects into a file, while the edge runs.

import { plural } from '../../../protocol/core/base/format.ts'
import { AdminApi } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { say } from '../../output.ts'
import { writeBackup } from './backup-file.ts'
import { secondsSince } from './progress.ts'
import { type ObjectReport, readObjects } from './storage-reader.ts'

const USAGE = 'backup https://my-app.example/edge backup.gz'

interface BackupSummary {
  readonly objects: number
  readonly rows: number
  /** The names of the objects that changed during every attempt to read them. */
  readonly inconsistent: readonly string[]
}

export async function backup(
  edge: string | undefined,
  file: string | undefined,
  network?: string,
): Promise<void> {
  const api = new AdminApi(edge, USAGE)
  if (file === undefined) {
    throw new CommandError('backup needs the name of a file.', `For example: npx waypost ${USAGE}`)
  }

  const startMs = performance.now()
  const { objects, rows, inconsistent } = await saveBackup(api, file, network)
  say(
    `Saved ${plural(rows, 'row')} of ${plural(objects, 'object')} to ${file} in ${secondsSince(startMs)}.`,
  )

  if (inconsistent.length > 0) {
    throw new CommandError(
      `These objects kept changing: ${inconsistent.join(', ')}.`,
      'Their pages were read at different times, so their backups may be inconsistent.',
    )
  }
}

export async function saveBackup(
  api: AdminApi,
  file: string,
  network: string | undefined,
): Promise<BackupSummary> {
  const reports: ObjectReport[] = []
  const pages = readObjects(api, network, (report) => reports.push(report))
  await writeBackup(file, pages)

  return {
    objects: reports.length,
    rows: reports.reduce((sum, { rows }) => sum + rows, 0),
    inconsistent: reports
      .filter(({ isSnapshot }) => !isSnapshot)
      .map(({ object }) => `${object.binding} ${object.name}`),
  }
}
