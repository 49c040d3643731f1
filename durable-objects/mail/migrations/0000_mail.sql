CREATE TABLE `envelopes` (
	`row_id` integer PRIMARY KEY NOT NULL,
	`revision` integer NOT NULL,
	`counts` text NOT NULL,
	`id` blob NOT NULL,
	`head` text NOT NULL,
	`envelope` blob NOT NULL
);
--> statement-breakpoint
CREATE TABLE `owners` (
	`one` integer PRIMARY KEY NOT NULL,
	`strangers` integer NOT NULL,
	`keys` blob NOT NULL
);
--> statement-breakpoint
CREATE TABLE `publications` (
	`number` integer PRIMARY KEY NOT NULL,
	`left` integer NOT NULL,
	`head` blob NOT NULL,
	`one_time` blob NOT NULL
);
