// Next.js calls this once when its server starts. We create the tables that are missing.
export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { getMigrations } = await import('better-auth/db/migration')
    const { authOptions } = await import('./lib/auth.ts')
    const { runMigrations } = await getMigrations(authOptions)
    await runMigrations()
  }
}
