// The version of this software. A test checks that it equals the one in package.json.

/** The version of the Waypost package. */
export const VERSION = '0.1.0'
