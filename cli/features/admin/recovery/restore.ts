// `npx waypost restore`: writes a backup into an edge, or rolls all objects back to a point in
// time.

import { plural } from '../../../../protocol/core/base/format.ts'
import { storeName } from '../../../../protocol/features/admin/recovery/catalog.ts'
import type { PageOutcome } from '../../../../protocol/features/admin/recovery/pages.ts'
import { AdminApi } from '../../../admin-api.ts'
import { CommandError, say, showProgress } from '../../../terminal.ts'
import {
  type FilePage,
  inParallel,
  listObjects,
  readBackup,
  STORAGE_ROUTE,
  secondsSince,
} from './backup.ts'

const USAGE = 'restore https://my-app.example/edge backup.gz'
const ISO_TIME_WITH_ZONE = /^\d{4}-\d\d-\d\dT\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d:\d\d)$/

export interface RestoreOptions {
  readonly network?: string | undefined
  /** Also overwrites objects that have data. */
  readonly replace?: boolean | undefined
  /**
   * Limits the restore to one store, given as a binding in wrangler.toml or as the name of a
   * service or a compatibility server.
   */
  readonly only?: string | undefined
  /** The time to roll back to, instead of restoring a file. */
  readonly at?: string | undefined
}

export async function restore(
  edge: string | undefined,
  file: string | undefined,
  options: RestoreOptions,
): Promise<void> {
  const api = new AdminApi(edge, USAGE)
  const { at } = options

  if (file !== undefined && at === undefined) {
    await restoreAndReport(api, file, options)
  } else if (at !== undefined && file === undefined) {
    await rollBack(api, at, options)
  } else {
    throw new CommandError(
      'restore needs either a file or --at.',
      `For example: npx waypost ${USAGE}`,
    )
  }
}

async function restoreAndReport(api: AdminApi, file: string, options: RestoreOptions) {
  const startMs = performance.now()
  const { restored, skipped, skippedStores } = await restoreFile(api, file, options)
  say(`Restored ${plural(restored, 'object')} in ${secondsSince(startMs)}.`)

  if (skipped > 0) {
    throw new CommandError(
      `Skipped ${plural(skipped, 'object')} with data, in ${[...skippedStores].join(', ')}.`,
      '--replace overwrites them, and loses what they stored since the backup. --only limits that to one of these names.',
    )
  }
}

/** Uploads the pages of a backup, and counts the objects that were restored and skipped. */
export async function restoreFile(
  api: AdminApi,
  file: string,
  { network, replace, only }: RestoreOptions,
) {
  const counts = { restored: 0, skipped: 0, skippedStores: new Set<string>() }

  // With this id, an object tells the pages of this run from those of an earlier one.
  const restoreId = crypto.randomUUID()

  const uploadPage = async ({ content, ...page }: FilePage) => {
    // The query names the object, the page's number, and whether it is the object's last page.
    const query = { ...page, restore: restoreId, replace }
    const { outcome } = await api
      .request<{ outcome: PageOutcome }>('PUT', STORAGE_ROUTE, query, JSON.stringify(content))
      .catch((error: Error) => {
        const hint = `${plural(counts.restored, 'object')} restored so far. Each object is restored completely or not at all.`
        throw new CommandError(`${page.binding} ${page.name}: ${error.message}`, hint)
      })

    // An object answers `staged` while it collects its pages. We count it once, by the outcome of
    // its last page.
    if (page.last && outcome !== 'staged') {
      counts[outcome]++
    }

    if (outcome === 'skipped') {
      counts.skippedStores.add(storeName(page))
    }

    showProgress(`Restored ${plural(counts.restored, 'object')}`)
  }

  const isSelected = (page: FilePage) => {
    const isInNetwork = network === undefined || page.name.startsWith(`${network}/`)
    return isInNetwork && (only === undefined || storeName(page) === only)
  }

  await uploadPages(file, isSelected, uploadPage)
  return counts
}

/**
 * The pages of an object must arrive in order, so we upload them one at a time. Only an object's
 * last page overlaps with other uploads, which is enough because most objects have a single page.
 */
async function uploadPages(
  file: string,
  isSelected: (page: FilePage) => boolean,
  uploadPage: (page: FilePage) => Promise<void>,
): Promise<void> {
  // Yields each object's last page, once it has uploaded the pages before it.
  async function* lastPages() {
    for await (const page of readBackup(file)) {
      if (!isSelected(page)) {
        continue
      }

      if (page.last) {
        yield page
      } else {
        await uploadPage(page)
      }
    }
  }

  await inParallel(lastPages(), uploadPage)
}

/** Rolls every object back to the state that it had at `time`. */
async function rollBack(
  api: AdminApi,
  time: string,
  { network, only }: RestoreOptions,
): Promise<void> {
  const at = ISO_TIME_WITH_ZONE.test(time) ? Date.parse(time) : Number.NaN
  if (Number.isNaN(at)) {
    throw new CommandError(
      `"${time}" is not a time with a zone.`,
      'For example: --at 2026-12-24T18:30Z',
    )
  }

  const allObjects = await listObjects(api, network)
  const objects = allObjects.filter((object) => only === undefined || storeName(object) === only)
  say(`To undo this, restore with --at ${new Date().toISOString()}`)

  const problems: string[] = []
  let done = 0
  await inParallel(objects, async (object) => {
    await api.request('POST', STORAGE_ROUTE, { ...object, at }).catch((error: CommandError) => {
      // If one object refuses the rollback, we record the problem and continue with the other
      // objects.
      if (error.code !== 'object-refused') {
        throw error
      }

      problems.push(`${object.binding} ${object.name}: ${error.message}`)
    })

    done++
    showProgress(`Object ${done} of ${objects.length}`)
  })

  say(`Set ${plural(done - problems.length, 'object')} back to ${new Date(at).toISOString()}.`)

  if (problems.length > 0) {
    throw new CommandError(problems.join('\n'), 'These objects are unchanged.')
  }
}
