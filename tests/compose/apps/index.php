<?php echo getenv("NAME");
