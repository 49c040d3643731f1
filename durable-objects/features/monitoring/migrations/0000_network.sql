CREATE TABLE `attempts` (
	`pair` text PRIMARY KEY NOT NULL,
	`reported_at_ms` integer NOT NULL,
	`rarely_working_until_ms` integer,
	`votes` text NOT NULL
) WITHOUT ROWID;
--> statement-breakpoint
CREATE INDEX `rarely_working` ON `attempts` (`rarely_working_until_ms`) WHERE rarely_working_until_ms IS NOT NULL;--> statement-breakpoint
CREATE TABLE `history` (
	`step_ms` integer NOT NULL,
	`at_ms` integer NOT NULL,
	`network` text NOT NULL,
	`counts` text NOT NULL,
	`gauges` text,
	PRIMARY KEY(`step_ms`, `at_ms`, `network`)
) WITHOUT ROWID;
--> statement-breakpoint
CREATE TABLE `sources` (
	`kind` text NOT NULL,
	`network` text NOT NULL,
	`name` text NOT NULL,
	`reported_at_ms` integer NOT NULL,
	`expires_at_ms` integer NOT NULL,
	`gauges` text NOT NULL,
	`detail` text,
	PRIMARY KEY(`kind`, `network`, `name`)
) WITHOUT ROWID;
