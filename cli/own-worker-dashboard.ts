// An application with a Worker of its own serves the dashboard from that Worker's static assets.
// This file finds their folder, and copies the dashboard into it.

import { resolve } from 'node:path'
import { copyDashboard } from './assets.ts'
import type { Project } from './project.ts'
import { readWranglerConfig } from './wrangler-config.ts'

/** `site` replaces the folder that the Worker's wrangler configuration names. */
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
