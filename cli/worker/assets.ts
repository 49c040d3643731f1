// Adds the dashboard's files to a Worker's static assets. A Worker has only one folder of assets,
// so the dashboard has to share it with the application's site.

import { cpSync, existsSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { DASHBOARD_FOLDER } from '../../protocol/core/edge/dashboard-assets.ts'
import { BUILT_ASSETS } from '../local-edge/local-edge.ts'
import type { Project } from '../project.ts'
import { CommandError, say } from '../terminal.ts'
import { readWranglerConfig } from './wrangler-config.ts'

/** Creates the folder if necessary, and replaces the dashboard of an earlier version. */
export function copyDashboard(assetsFolder: string): void {
  // A Worker without a site uses the package's own folder.
  if (existsSync(assetsFolder) && realpathSync(assetsFolder) === realpathSync(BUILT_ASSETS)) {
    return
  }

  const target = join(assetsFolder, DASHBOARD_FOLDER)
  rmSync(target, { recursive: true, force: true })
  cpSync(join(BUILT_ASSETS, DASHBOARD_FOLDER), target, { recursive: true })

  // A folder such as `public` is under version control.
  writeFileSync(join(target, '.gitignore'), '*\n')
}

/** `npx waypost assets` is for applications that run wrangler themselves. */
export function assets(folder: string | undefined): void {
  if (folder === undefined) {
    throw new CommandError(
      "Name the folder of your Worker's static assets.",
      'For example: npx waypost assets dist',
    )
  }

  copyDashboard(folder)
  say(`Copied the dashboard to ${join(folder, DASHBOARD_FOLDER)}.`)
}

/**
 * Copies the dashboard into the static assets of an application's own Worker. `site` replaces the
 * folder that the Worker's wrangler configuration names.
 */
export async function addDashboardToOwnWorker(project: Project, site?: string): Promise<void> {
  const config = await readWranglerConfig(project, project.wranglerConfigPath)
  const assets = config.env?.[process.env.CLOUDFLARE_ENV ?? '']?.assets ?? config.assets

  // Cloudflare's Vite plugin ignores the configured folder, and takes the assets from Vite.
  const folder =
    site ?? (project.hasWorkerPlugin ? await project.publicFolder() : assets?.directory)
  if (folder === undefined || assets?.binding !== 'ASSETS') {
    process.stdout.write(
      'This edge has no dashboard, because its Worker has no folder of assets bound as ASSETS.\n' +
        'To add one, see node_modules/waypost/docs/guides/own-worker.md.\n',
    )
    return
  }

  copyDashboard(resolve(project.folder, folder))
}
