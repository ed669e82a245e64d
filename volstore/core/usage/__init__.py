"""How mounted volumes fare. Changes of their condition are in the log; figures of their usage are not."""
