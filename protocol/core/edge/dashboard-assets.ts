// What the build, the CLI and the Worker must agree on to serve the dashboard as static assets.

/** The dashboard's folder among a Worker's static assets, wherever the edge is mounted. */
export const DASHBOARD_FOLDER = '_waypost'

/**
 * The dashboard loads nothing from other origins, and no page may frame it. Pages of other origins
 * may load the client.
 */
export const DASHBOARD_HEADERS: Readonly<Record<string, string>> = {
  'Access-Control-Allow-Origin': '*',
  'Content-Security-Policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
    "worker-src 'self' blob:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'X-Content-Type-Options': 'nosniff',
  'Referrer-Policy': 'no-referrer',
  'Cross-Origin-Opener-Policy': 'same-origin',
  'Permissions-Policy': 'camera=(), microphone=(), geolocation=()',
}

/**
 * Returns the name under which a file is stored in that folder. Pages are stored as plain text.
 * Otherwise a browser could open them there, without the headers above, and the application's
 * `html_handling` would change their addresses.
 */
export function storedName(file: string): string {
  return file.endsWith('.html') ? `${file}.txt` : file
}
