<?php
// The interface of notes.js, with SQLite. On the command line, it migrates.
$db = new PDO("sqlite:/data/notes.db");
if (PHP_SAPI === "cli") {
    if (getenv("FAULT") === "migration") exit(4);
    $db->exec("CREATE TABLE IF NOT EXISTS words (list, word)");
}

$append = $db->prepare("INSERT INTO words VALUES (?, ?)");
$path = substr($_SERVER["REQUEST_URI"] ?? "", 1);
if (PHP_SAPI === "cli") {
    $append->execute(["schema", getenv("NAME")]);
} elseif ($_SERVER["REQUEST_METHOD"] === "POST") {
    $append->execute(["notes", $path]);
} elseif ($path === "") {
    echo getenv("NAME");
} else {
    $read = $db->prepare("SELECT word FROM words WHERE list = ?");
    $read->execute([$path]);
    echo implode(" ", $read->fetchAll(PDO::FETCH_COLUMN));
}
