// Limits for persistent identities.

/** The longest name of an identity. In a file name, each character may be escaped to three, and file names are limited to 255. */
export const IDENTITY_NAME_LENGTH_MAX = 64

/** The longest passphrase. A longer one throws a RangeError. */
export const PASSPHRASE_LENGTH_MAX = 1_024
