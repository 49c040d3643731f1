// Adds the dashboard's files to a Worker's static assets. A Worker has only one folder of assets,
// so the dashboard has to share it with the application's site.

import { cpSync, existsSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DASHBOARD_FOLDER } from '../protocol/core/edge/dashboard-assets.ts'
import { CommandError } from './command-error.ts'
import { BUILT_ASSETS } from './local-edge.ts'
import { say } from './output.ts'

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
